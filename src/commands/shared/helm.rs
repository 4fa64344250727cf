//! What Helm values do to the installed load balancer, for `ferrolb plan` and `preflight`. It follows the templates in `charts/ferrolb`.
//! Only `preflight` also predicts what makes Helm itself fail, and neither command reads the `postRenderers` of a HelmRelease.
//!
//! A command first reads what is [`Installed`], which says which part of the values reaches the chart. From these [`ChartValues`] follow
//! the classes, the speakers' nodes ([`placement`]), the ConfigMap's [`Texts`], and the objects that Helm deletes ([`deletions`]).
//! [`Identity`] finds the changes for which Flux, Argo CD or k3s install the load balancer anew.
//! If several releases share the namespace, [`instances`] chooses one of them before all that.

mod chart;
mod config_map;
pub(crate) mod deletions;
mod identity;
mod installed;
pub(crate) mod instances;
mod names;
pub(crate) mod ownership;
pub(crate) mod placement;
mod release;
mod values;

pub(crate) use config_map::Texts;
pub(crate) use identity::{
    FLUX_UNINSTALLS, Identity, Reinstallation, how_to_move, keep_name_guide,
};
pub(crate) use installed::Installed;
pub(crate) use names::{NAME_LABEL, Names};
pub(crate) use ownership::FLUX_RELEASE;
pub(crate) use release::{Release, Revision};
pub(crate) use values::{ChartValues, key};
