//! Predicts what happens to the Services if the cluster gets another state, for `ferrolb plan` and `preflight`.

use std::time::Instant;

use ferrolb_core::prediction::{Prediction, State, Workload, predict};

use crate::kubernetes::Observer;

pub(crate) struct Predictor<'a> {
    pub(crate) before: &'a State,
    pub(crate) observer: &'a Observer,
    /// The workloads of the input, whose pods the edit can move.
    pub(crate) workloads: Vec<Workload>,
}

impl Predictor<'_> {
    /// Reads the endpoints only if they matter: their list can be long, and needs a permission of its own.
    pub(crate) async fn predict(&self, after: &State) -> Prediction {
        let mut prediction = predict(Instant::now(), self.before, after);
        prediction.add_unannounced_services([self.before, after]);
        if prediction.depends_on_pods(after) {
            let (states, workloads) = ([self.before, after], &self.workloads);
            match self.observer.endpoints().await {
                Ok(endpoints) => prediction.add_pods(states, Ok(&endpoints), workloads),
                Err(error) => prediction.add_pods(states, Err(&format!("{error:#}")), workloads),
            }
        }
        prediction
    }
}
