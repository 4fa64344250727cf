//! Builds the states for `ferrolb preflight`: the running load balancer, and a new FerroLB with its own RBAC.

use std::time::Instant;

use ferrolb_compat::Format;
use ferrolb_core::classes::Classes;
use ferrolb_core::prediction::{Access, Prediction, State, predict};
use ferrolb_core::view::Change;

use super::Components;
use super::reader::installation;

pub(crate) struct Replacement {
    pub(crate) after: State,
    pub(crate) prediction: Prediction,
}

impl Replacement {
    /// `objects` are what the new controller would read. The running one reads only `only_format`, if that is given.
    pub(super) fn predict(
        components: &Components,
        classes: &Classes,
        only_format: Option<Format>,
        objects: &[Change],
    ) -> Self {
        let (mut nodes, mut configs, mut services, mut others) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for object in objects {
            match object {
                Change::Node(node) => nodes.push(node.clone()),
                Change::Config(snapshot) => configs.push(snapshot.clone()),
                Change::Service(service) => services.push((**service).clone()),
                // The prediction assumes ready endpoints.
                Change::Endpoints(_) => {}
                other => others.push(other.clone()),
            }
        }
        let pods: Vec<_> = components.iter().map(|component| &component.pod).collect();
        let mut before = State {
            configs,
            services,
            ..installation(&pods, components, nodes)
        };
        before.other_objects.extend(others);
        before.program.params.classes = classes.clone();
        let after = State {
            is_replacement: true,
            ..before.clone()
        };
        before.program.access = only_format.map_or(Access::Both, Access::Only);
        Self {
            prediction: predict(Instant::now(), &before, &after),
            after,
        }
    }
}
