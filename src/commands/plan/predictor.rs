//! Predicts what happens to the Services if the cluster gets another state.

use std::time::Instant;

use ferrolb_core::prediction::{Prediction, State, Workload, predict};

use super::pods;
use crate::kubernetes::Observer;

pub(super) struct Predictor<'a> {
    pub(super) before: &'a State,
    pub(super) observer: &'a Observer,
    /// The workloads of the input, whose pods the edit can move.
    pub(super) workloads: Vec<Workload>,
}

impl Predictor<'_> {
    pub(super) async fn predict(&self, after: &State) -> Prediction {
        let mut prediction = predict(Instant::now(), self.before, after);
        let states = [self.before, after];
        pods::add_to(&mut prediction, states, self.observer, &self.workloads).await;
        prediction
    }
}
