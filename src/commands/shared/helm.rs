//! What Helm values do to the installed load balancer. `ferrolb plan` and `preflight` both judge values with this module, and differ only
//! in how they report the result. It follows the templates in `charts/ferrolb`.
//!
//! A command first reads what is [`Installed`], which says which part of the values reaches the chart. From these [`ChartValues`] follow
//! the classes, the speakers' nodes ([`placement`]), the ConfigMap's [`Texts`], and the objects that Helm deletes ([`deletions`]).
//! [`FluxRelease`] has the changes for which Flux uninstalls the release.

mod chart;
mod config_map;
pub(crate) mod deletions;
mod flux;
mod installed;
mod names;
pub(crate) mod ownership;
pub(crate) mod placement;
mod release;
mod values;

pub(crate) use config_map::Texts;
pub(crate) use flux::{FLUX_RELEASE, FLUX_UNINSTALLS, FluxRelease, keep_name_guide};
pub(crate) use installed::Installed;
pub(crate) use names::{NAME_LABEL, Names};
pub(crate) use release::{Release, Revision};
pub(crate) use values::{ChartValues, key};
