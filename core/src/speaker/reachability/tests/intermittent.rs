//! Only some of the probes time out.

use super::*;
use crate::reason::Code;

impl Cluster {
    fn count(&self, code: Code) -> usize {
        self.speakers
            .values()
            .flat_map(Reachability::problems)
            .filter(|problem| problem.reason.code() == code)
            .count()
    }

    #[track_caller]
    fn run_without_warning(&mut self, seconds: u64, timeout_percent: usize) {
        self.timeout_percent = timeout_percent;
        for _ in 0..seconds {
            self.run(1);
            assert_eq!(self.count(Code::IntermittentTimeouts), 0);
        }
    }

    fn change_endpoints(&mut self) {
        for target in self.targets.values_mut() {
            target.endpoints_revision += 1;
        }
        self.update_targets();
    }
}

#[test]
fn warning_lasts_until_the_repair() {
    for nodes in [2, 3] {
        let mut cluster = Cluster::new(nodes);
        cluster.run(60);
        cluster.timeout_percent = 50;
        cluster.run(360);
        for _ in 0..12 {
            cluster.change_endpoints();
            cluster.run(10);
            assert_eq!(
                cluster.count(Code::IntermittentTimeouts),
                usize::from(SERVICES)
            );
            assert_eq!(cluster.count(Code::NoAnswer), 0);
        }
        cluster.timeout_percent = 0;
        cluster.run(180);
        cluster.log.clear();
        cluster.run_without_warning(50, 0);
        assert_eq!(cluster.log.len(), usize::from(SERVICES), "one round");
    }
}

#[test]
fn failover_rollout_outage_and_packet_loss_cause_no_warning() {
    let mut cluster = Cluster::new(3);
    cluster.run(60);
    for (seconds, timeout_percent) in [(80, 50), (300, 100), (600, 2)] {
        cluster.run_without_warning(seconds, timeout_percent);
        cluster.run_without_warning(150, 0);
    }
    for _ in 0..10 {
        cluster.run_without_warning(60, 50);
        cluster.change_endpoints();
    }
}

#[test]
fn complete_outage_replaces_the_warning() {
    let mut cluster = Cluster::new(3);
    cluster.timeout_percent = 50;
    cluster.run(360);
    cluster.timeout_percent = 0;
    cluster.broken.insert(ip(5), Outcome::NoConnection);
    cluster.run(60);
    assert_eq!(cluster.count(Code::NoAnswer), 1);
    cluster.run(60);
    assert_eq!(cluster.count(Code::IntermittentTimeouts), 0);
}
