//! Connects the decisions about reachability probes with layer 2, which sends the probes, and with the metrics.

use std::net::IpAddr;

use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::layer2::client::Outcome;
use tokio::time::Instant;

use super::{Driver, Membership};
use crate::cluster::Cluster;

impl<C: Cluster, M: Membership> Driver<'_, C, M> {
    /// Starts the reachability probes that are due.
    pub(super) fn test_addresses(&mut self) {
        let now = Instant::now().into_std();
        while let Some(test) = self.reachability.poll(now) {
            (self.connections.tests.send)(test);
        }
    }

    pub(super) fn tested(&mut self, ip: IpAddr, outcome: Outcome) {
        let time = crate::process::system::time().as_second();
        let (now, time) = (Instant::now().into_std(), time.unsigned_abs());
        self.reachability.tested(now, time, ip, outcome);
        self.has_new_answers = true;
    }

    /// Updates the targets of the reachability probes and publishes their results, at most once a second because there may be thousands.
    pub(super) fn update_reachability(&mut self) {
        if std::mem::take(&mut self.has_new_targets) {
            let now = Instant::now().into_std();
            self.reachability.set_targets(now, self.speaker.targets());
            // An IP may now belong to a different Service.
            self.has_new_answers = true;
            let elsewhere = self.reachability.elsewhere();
            if elsewhere != self.elsewhere {
                self.elsewhere.clone_from(&elsewhere);
                (self.connections.layer2)(Command::Elsewhere(elsewhere));
            }
        }
        if std::mem::take(&mut self.has_new_answers) {
            let answers = self.reachability.answers().collect();
            self.context.metrics.publish_answers(answers);
        }
    }
}
