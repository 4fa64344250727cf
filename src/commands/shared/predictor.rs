//! Predicts what happens to the Services if the cluster gets another state, for `ferrolb plan` and `preflight`.

use std::time::Instant;

use ferrolb_core::connectivity::Reports;
use ferrolb_core::prediction::{Prediction, State, Workload, predict};
use tokio::sync::OnceCell;

use super::cluster::reader::ClusterReader;
use crate::kubernetes::Observer;

pub(crate) struct Predictor<'a> {
    pub(crate) before: &'a State,
    pub(crate) observer: &'a Observer,
    /// The workloads of the input, whose pods the edit can move.
    pub(crate) workloads: Vec<Workload>,
    /// `None` leaves the subnets of the nodes out of the prediction.
    pub(crate) subnets: Option<&'a Subnets<'a>>,
}

impl Predictor<'_> {
    /// Reads the endpoints only if they matter: their list can be long, and needs a permission of its own.
    pub(crate) async fn predict(&self, after: &State) -> Prediction {
        let states = [self.before, after];
        let mut prediction = predict(Instant::now(), self.before, after);
        prediction.add_unannounced_services(states);
        let depends_on_pods = prediction.depends_on_pods(after);
        let subnets = self
            .subnets
            .filter(|_| prediction.depends_on_subnets(states));
        if !depends_on_pods && subnets.is_none() {
            return prediction;
        }
        let endpoints = self.observer.endpoints().await;
        let endpoints = endpoints.map_err(|error| format!("{error:#}"));
        if depends_on_pods {
            let endpoints = endpoints.as_deref().map_err(String::as_str);
            prediction.add_pods(states, endpoints, &self.workloads);
        }
        if let (Some(subnets), Ok(endpoints)) = (subnets, &endpoints) {
            prediction.add_subnets(states, endpoints, subnets.reports().await);
        }
        prediction
    }
}

/// The subnets of the nodes. A command makes several predictions, and only the first one that needs the subnets queries the speakers.
pub(crate) struct Subnets<'a> {
    cluster: &'a ClusterReader,
    reports: OnceCell<Reports>,
}

impl<'a> Subnets<'a> {
    pub(crate) fn new(cluster: &'a ClusterReader) -> Self {
        Self {
            cluster,
            reports: OnceCell::new(),
        }
    }

    async fn reports(&self) -> &Reports {
        self.reports
            .get_or_init(|| self.cluster.query_connectivity())
            .await
    }
}
