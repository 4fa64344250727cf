//! How faults end, and what must hold afterwards.

use std::time::Duration;

use super::api::Faults;
use super::checks::Source;
use super::cluster::{Cluster, RECOVERY};
use super::event::Event;
use super::invariants::{RECOVERY_FROM_ANY_FAULTS, RESET_WITHOUT_SPEAKER, SLOW_FAILOVER};
use super::lan::SPANNING_TREE;
use super::objects::{create_service, write};

/// As in `kubernetes::retry`: how long a component can take to repeat a rejected watch. If its resource version has expired by then, it
/// waits as long again before it lists, as client-go does. Until then, it misses the next event.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

impl Cluster {
    /// Ends the faults that an event leaves behind. Returns whether a link has returned.
    fn end_faults(&mut self) -> bool {
        let (api, lan) = (self.programs.api.clone(), self.programs.lan.clone());
        for pod in self.programs.pods() {
            api.change_faults(&pod.client, |faults| *faults = Faults::default());
        }
        lan.set_loss(0);
        let was_unplugged = lan.has_unplugged_node();
        lan.unplug(None);
        was_unplugged
    }

    /// Ends the last event, and waits until its effects are over. Drains, devices, stuck pods and the configuration stay as they are.
    pub(super) async fn settle(&mut self, event: &Event) -> Result<(), String> {
        if self.end_faults() {
            self.wait(SPANNING_TREE.as_secs()).await;
        }
        // An exception outlasts its cause by this time, and must not cover the next event.
        let mut aftermath = SLOW_FAILOVER.time;
        if event.rejects_requests() {
            aftermath = aftermath.max(2 * MAX_BACKOFF);
        }
        self.wait(aftermath.as_secs() + 1).await;
        for _ in 0..RECOVERY {
            let has_stall = self.programs.lan.has_stalled_connection();
            if !has_stall && self.model.check(&self.programs).is_ok() {
                break;
            }
            self.wait(1).await;
        }
        self.programs.lan.check_drains();
        self.model.check(&self.programs)
    }

    /// All faults end, devices leave, pods recover and ARP entries expire. Each IP must then be served, and each client that sends must be
    /// served or reset. This has no exception.
    pub(super) async fn recover_from_all_faults(&mut self) -> Result<(), String> {
        let (api, lan) = (self.programs.api.clone(), self.programs.lan.clone());
        api.log(|| "ALL FAULTS END".to_owned());
        self.end_faults();
        lan.remove_devices();
        self.recover_pods();
        if !self.model.is_valid() {
            // The components must first show that they have kept the last valid configuration.
            self.recover().await?;
            self.write_valid_configuration(253);
        }
        let mut result = Ok(());
        for _ in 0..RECOVERY_FROM_ANY_FAULTS.time.as_secs() {
            self.wait(1).await;
            result = lan.check_service(&api.assigned_ips());
            if result.is_ok() {
                break;
            }
        }
        result.map_err(|error| format!("{error}: {RECOVERY_FROM_ANY_FAULTS:?}"))
    }

    fn write_valid_configuration(&mut self, number: u8) {
        let format = self.model.format();
        write(&self.programs.api, format, number);
        self.model.set(format, Source::Valid(number));
    }

    /// Checks that the cluster still does what users want, not only what it did before, and what must have held throughout.
    pub(super) async fn check_end(&mut self) -> Result<(), String> {
        let (api, lan) = (self.programs.api.clone(), self.programs.lan.clone());
        api.take_writers();
        api.log(|| "USE".to_owned());
        for _ in 0..2 {
            self.services += 1;
            create_service(&api, self.services);
        }
        self.write_valid_configuration(255);
        self.recover()
            .await
            .map_err(|error| format!("after a change: {error}"))?;
        if let Some(failure) = api.failures().pop() {
            return Err(failure);
        }
        api.check_request_rate()?;
        lan.check_probe_rate()?;
        for _ in 0..=RESET_WITHOUT_SPEAKER.time.as_secs() {
            if self.conditions.judges_singly() && lan.has_stalled_connection() {
                self.wait(1).await;
            }
        }
        let experience = lan.take_experience();
        lan.count_remaining_hangs();
        lan.check_invariants()?;
        let mut losses = experience.values().flat_map(|one| &one.losses);
        if let Some(loss) = losses.next() {
            return Err(loss.clone());
        }
        if let Some(ip) = lan.hijacked().first() {
            return Err(format!(
                "a node has announced {ip} of the gateway or another node"
            ));
        }
        match api.take_writers() {
            writers if writers.len() > 1 => Err(format!("several controllers write: {writers:?}")),
            _ => Ok(()),
        }
    }
}
