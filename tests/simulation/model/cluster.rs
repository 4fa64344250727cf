//! A running cluster, and what each event does to it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_core::view::DrainRequest;
use serde_json::json;
use tokio::time::Instant;

use super::api::{Api, NAMESPACE};
use super::checks::{Format, Model, Source};
use super::conditions::{Conditions, DISTANT_NODE, Kind};
use super::event::{Deletion, Event};
use super::history::History;
use super::invariants::{DRAIN, SKIPPED_REVISION};
use super::lan::{DrainedBy, Lan, Site};
use super::manifest::Manifest;
use super::objects::{
    TAKEN_ADDRESSES, create_nodes, create_service, create_service_with, create_settings,
    create_sharing_service, delete, set_cordoned, set_drain, spoil, write,
};
use super::programs::Programs;
use super::routine::LocalService;

/// How long everything must be as it should be.
const STABLE: u64 = 10;

/// How long it may take until everything works again after the last event.
pub(super) const RECOVERY: u64 = 180;

/// As in `kubernetes::configuration`: the longest interval at which a process that has started without the CRDs looks for them.
const CRD_SEARCH: Duration = Duration::from_secs(15);

pub(crate) struct Cluster {
    pub(crate) programs: Programs,
    pub(crate) model: Model,
    pub(crate) conditions: Conditions,
    pub(crate) services: usize,
    nodes: usize,
    /// From when controllers and speakers can read the last valid configuration that a user has written.
    pub(crate) readable_at: Instant,
    pub(crate) local: LocalService,
}

impl Cluster {
    /// The cluster of a history, before its events.
    pub(crate) async fn start(
        history: &History,
        conditions: Conditions,
        api: &Api,
    ) -> Result<Self, String> {
        create_nodes(api, history.nodes);
        if conditions.is_distant(DISTANT_NODE) {
            api.change("nodes", "", &super::node_name(DISTANT_NODE), |node| {
                node["status"]["addresses"][0]["address"] = json!(conditions.address(DISTANT_NODE));
            });
        }
        if history.manifest != Manifest::Metallb {
            api.put("configmaps", NAMESPACE, TAKEN_ADDRESSES, json!({}));
        }
        api.set_definitions(history.manifest == Manifest::Resources);
        let lan = Lan::new(api.clone(), history.nodes, history.seed, conditions);
        if conditions.is_control {
            create_settings(api, "defaults: metallb");
        } else if history.has_cordon() {
            create_settings(api, "failover.drain-cordoned-nodes: true");
        }
        let mut model = Model::default();
        write(api, history.first, 1);
        model.set(history.first, Source::Valid(1));
        let services = 3;
        for number in 1..=services {
            create_service(api, number);
        }
        let programs = Programs::new(api.clone(), lan, history.manifest, history.nodes);
        let mut cluster = Self {
            programs,
            model,
            conditions,
            services,
            nodes: history.nodes,
            readable_at: Instant::now(),
            local: LocalService::default(),
        };
        let started = cluster.recover().await;
        started.map_err(|error| format!("at the start: {error}"))?;
        Ok(cluster)
    }

    pub(crate) async fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.programs.run_for(Duration::from_secs(1)).await;
            // The time in which a released IP has no announcer is no outage.
            if self.conditions.kind != Kind::Scenario {
                self.forget_released_ips();
            }
        }
        self.programs.continue_update();
        self.forget_released_ips();
    }

    fn forget_released_ips(&self) {
        let ips = self.programs.api.assigned_ips();
        self.programs.lan.keep_clients_of(&ips);
    }

    /// Waits for these seconds after a drain has begun or ended. With one fault at a time, checks that the IPs have moved.
    async fn follow_drain(&mut self, seconds: u64) {
        let limit = DRAIN.time.as_secs();
        if self.conditions.kind != Kind::OneAtATime || seconds < limit {
            return self.wait(seconds).await;
        }
        self.wait(limit).await;
        self.programs.lan.check_drains();
        self.wait(seconds - limit).await;
    }

    fn set_drain(&self, node: usize, request: DrainRequest) {
        let lan = &self.programs.lan;
        lan.set_drained(node, DrainedBy::Annotation, request != DrainRequest::None);
        set_drain(&self.programs.api, node, request);
    }

    /// Waits until everything is as it should be, and stays like that.
    pub(crate) async fn recover(&mut self) -> Result<(), String> {
        self.programs.api.log(|| "QUIET".to_owned());
        let mut good = 0;
        for _ in 0..RECOVERY {
            self.wait(1).await;
            good = match self.model.check(&self.programs) {
                Ok(()) => good + 1,
                Err(_) => 0,
            };
            if good == STABLE {
                let programs = &self.programs;
                if programs
                    .controllers
                    .iter()
                    .any(|pod| programs.has_skipped_revision(pod))
                {
                    programs.lan.count_excuse(SKIPPED_REVISION);
                }
                self.programs.check_marks()?;
                return self.model.check_addresses(&self.programs.api);
            }
        }
        self.model.check(&self.programs)?;
        Err("it does not stay as it should be".to_owned())
    }

    fn add_layer2_service(&mut self, requested: Option<IpAddr>) {
        self.services += 1 + self.services % 2;
        create_service_with(&self.programs.api, self.services, requested);
    }

    pub(crate) async fn play(&mut self, event: &Event) {
        self.model.may_skip_probes |= !event.keeps_probes_working();
        let api = self.programs.api.clone();
        let count = self.programs.controllers.len() + self.programs.speakers.len();
        let client = |index: usize| {
            let mut pods = self
                .programs
                .controllers
                .iter()
                .chain(&self.programs.speakers);
            pods.nth(index % count).unwrap().client.clone()
        };
        match event {
            Event::Write(format, number) => {
                self.readable_at = self.readable_at.max(Instant::now());
                write(&api, *format, *number);
                self.model.set(*format, Source::Valid(*number));
            }
            Event::Break(format) => {
                spoil(&api, *format);
                self.model.set(*format, Source::Invalid);
            }
            // Beside custom resources, it has no effect.
            Event::Renumber if self.model.format() == Format::Resources => {}
            Event::Renumber => {
                write(&api, Format::ConfigMap, 254);
                api.change("configmaps", NAMESPACE, "config", |map| {
                    let text = map["data"]["config"].as_str().unwrap();
                    map["data"]["config"] = json!(text.replace("10.1.0.", "10.4.0."));
                });
                self.model.set(Format::ConfigMap, Source::Invalid);
            }
            Event::Delete(what) => {
                delete(&api, *what);
                self.model.delete(*what);
            }
            Event::Replace(what, seconds, meanwhile) => {
                let (deleted, deleted_at) = (delete(&api, *what), Instant::now());
                if let Some(meanwhile) = meanwhile {
                    Box::pin(self.play(meanwhile)).await;
                }
                self.wait(*seconds).await;
                let has_new_controller = self.programs.has_started_controller_since(deleted_at);
                if has_new_controller {
                    self.model.start_controller_without(*what);
                }
                if *what == Deletion::Definitions {
                    api.set_definitions(true);
                    if has_new_controller {
                        self.readable_at = Instant::now() + CRD_SEARCH;
                    }
                }
                for (plural, name, object) in deleted {
                    api.put(&plural, NAMESPACE, &name, object);
                }
            }
            Event::AddService => {
                self.services += 1;
                create_service(&api, self.services);
            }
            Event::DeleteService(index) => {
                // Not the first two, so that there is always one for each protocol.
                let name = format!("service-{}", 3 + index % (self.services - 2));
                api.delete("services", "default", &name);
                api.delete("endpointslices", "default", &name);
                // The next Service can get the same IP at once, but does not inherit the connections.
                self.forget_released_ips();
            }
            Event::Conflict(index, seconds) => {
                let services = api.all("services");
                let (_, service) = &services[index % services.len()];
                let Some(ip) = super::checks::address(service) else {
                    return;
                };
                let set = |is_on: bool, lan: &Lan| {
                    lan.set_host(ip, is_on);
                    let entries = [(ip.to_string(), "02:00:00:00:00:01")].into_iter();
                    let entries: BTreeMap<_, _> = entries.filter(|_| is_on).collect();
                    if api
                        .all("configmaps")
                        .iter()
                        .any(|(name, _)| name == TAKEN_ADDRESSES)
                    {
                        api.change("configmaps", NAMESPACE, TAKEN_ADDRESSES, |map| {
                            map["data"] = json!(entries)
                        });
                    }
                };
                set(true, &self.programs.lan);
                self.wait(*seconds).await;
                set(false, &self.programs.lan);
            }
            Event::Device {
                ip,
                is_requested,
                seconds,
            } => {
                self.programs.lan.set_host(*ip, true);
                self.add_layer2_service(is_requested.then_some(*ip));
                if let Some(seconds) = seconds {
                    self.wait(*seconds).await;
                    self.programs.lan.set_host(*ip, false);
                }
            }
            Event::ProxyArp => {
                self.programs.lan.set_site(Site {
                    has_proxy_arp: true,
                    ..self.programs.lan.site()
                });
            }
            Event::RequestGatewayIp => {
                let (ip, lan) = (IpAddr::from([10, 1, 0, 17]), &self.programs.lan);
                lan.set_host(ip, true);
                lan.set_site(Site {
                    gateway: Some(ip),
                    ..lan.site()
                });
                self.add_layer2_service(Some(ip));
            }
            Event::RequestNodeIp => self.add_layer2_service(Some(super::lan::address(3))),
            Event::RollOut(nodes) => {
                for node in nodes {
                    self.roll_out(*node).await;
                    self.wait(2).await;
                }
            }
            Event::RollOutUnseen(nodes, seconds) => self.roll_out_unseen(*nodes, *seconds).await,
            Event::StuckPod(next, seconds) => self.replace_stuck_pod(*next, *seconds).await,
            Event::ShareIp => {
                for _ in 0..2 {
                    self.services += 1;
                    create_sharing_service(&api, self.services);
                }
            }
            Event::ShareLocalIp => self.share_local_ip().await,
            Event::Reboot(node, seconds) => self.reboot(node % self.nodes, true, *seconds).await,
            Event::Crash(node, seconds) => self.reboot(node % self.nodes, false, *seconds).await,
            Event::Freeze(node, seconds) => self.freeze(node % self.nodes, *seconds).await,
            Event::ChangeSelector => self.change_selector(),
            Event::SourceGuard => {
                self.programs.lan.set_site(Site {
                    has_source_guard: true,
                    ..self.programs.lan.site()
                });
            }
            Event::BlockUplink(node, seconds) => {
                self.programs.lan.block(node % self.nodes, true);
                self.wait(*seconds).await;
                self.programs.lan.block(node % self.nodes, false);
            }
            // With fewer nodes, the other events would be more than a single fault.
            Event::RemoveNode if self.nodes <= 3 => {}
            Event::RemoveNode => {
                self.programs.remove_last_node().await;
                self.nodes -= 1;
                self.add_layer2_service(Some(super::lan::address(self.nodes)));
            }
            Event::FailRequests(kind, seconds) => {
                api.fail_requests(Some(*kind));
                // A running watch is not a new request, and would not notice.
                api.end_watches(None);
                self.add_layer2_service(None);
                self.wait(*seconds).await;
                api.fail_requests(None);
            }
            Event::ThrottleLists(percent, seconds) => {
                api.throttle_lists(*percent);
                api.reset_watches();
                self.add_layer2_service(None);
                self.wait(*seconds).await;
                api.throttle_lists(0);
            }
            Event::Restart(index, new_pod, seconds) => {
                let down = Duration::from_secs(*seconds);
                self.programs.restart(index % count, *new_pod, down).await;
            }
            Event::RestartSpeakers(seconds) => {
                let speakers = self.programs.controllers.len()..count;
                for index in speakers.clone() {
                    self.programs.stop(index, false).await;
                }
                self.programs.lan.note_joint_restart();
                self.wait(*seconds).await;
                for index in speakers {
                    self.programs.start(index, false);
                }
            }
            Event::UpdateSpeakers => self.programs.update_speakers().await,
            Event::UpdateControllers => self.programs.update_controllers(false).await,
            Event::BreakControllerUpdate => self.programs.update_controllers(true).await,
            Event::CutNode(node, seconds) => {
                let node = node % self.nodes;
                let client = format!("speaker-{node}");
                self.programs.lan.cut(node, true);
                api.change_faults(&client, |faults| faults.is_cut = true);
                self.wait(*seconds).await;
                self.programs.lan.cut(node, false);
                api.change_faults(&client, |faults| faults.is_cut = false);
            }
            Event::Unplug(node) => self.programs.lan.unplug(node % self.nodes),
            Event::Drain(node, seconds) => {
                self.set_drain(node % self.nodes, DrainRequest::Drain);
                self.programs.run_for(Duration::from_millis(100)).await;
                self.follow_drain(*seconds).await;
                self.set_drain(node % self.nodes, DrainRequest::None);
            }
            Event::DrainAndReset(node, seconds) => {
                let node = node % self.nodes;
                self.programs.lan.set_reset_requested(node, true);
                self.set_drain(node, DrainRequest::Reset);
                self.follow_drain(*seconds).await;
                self.set_drain(node, DrainRequest::None);
                self.programs.lan.set_reset_requested(node, false);
            }
            Event::SetDrained(node, is_drained) => {
                let request = match is_drained {
                    true => DrainRequest::Drain,
                    false => DrainRequest::None,
                };
                self.set_drain(node % self.nodes, request);
                self.follow_drain(DRAIN.time.as_secs()).await;
            }
            Event::SetCordoned(node, is_cordoned) => {
                let (node, lan) = (node % self.nodes, &self.programs.lan);
                lan.set_drained(
                    node,
                    DrainedBy::Cordon,
                    *is_cordoned && !self.conditions.is_control,
                );
                set_cordoned(&api, node, *is_cordoned);
                self.follow_drain(DRAIN.time.as_secs()).await;
            }
            Event::DropIpPackets(node, milliseconds) => {
                let (node, lan) = (node % self.nodes, self.programs.lan.clone());
                lan.drop_ip_packets(node, true);
                let time = Duration::from_millis(*milliseconds);
                self.programs.run_for(time).await;
                lan.drop_ip_packets(node, false);
            }
            Event::CutProgram(index, seconds) => {
                let client = client(*index);
                api.change_faults(&client, |faults| faults.is_cut = true);
                self.wait(*seconds).await;
                api.change_faults(&client, |faults| faults.is_cut = false);
            }
            Event::RestartApi(seconds) => self.restart_api(*seconds, None).await,
            Event::RestartWithApi(node, seconds, startup) => {
                self.restart_with_api(node % self.nodes, *seconds, *startup)
                    .await;
            }
            Event::RestoreEtcd(seconds) => {
                let snapshot = api.snapshot();
                api.skip_versions(5000);
                Box::pin(self.play(&Event::DeleteService(0))).await;
                self.add_layer2_service(None);
                self.wait(3).await;
                self.restart_api(*seconds, Some(snapshot)).await;
            }
            Event::Refuse(index, codes) => {
                api.change_faults(&client(*index), |faults| faults.refuse.clone_from(codes));
            }
            Event::Delay(index, millis) => {
                let delay = Duration::from_millis(*millis);
                api.change_faults(&client(*index), |faults| faults.delay = delay);
            }
            Event::LosePackets => self.programs.lan.set_loss(50),
            Event::Interrupt(index) => {
                let client = client(*index);
                api.change_faults(&client, |faults| faults.interrupt_list = true);
                api.compact();
                api.end_watches(Some(&client));
            }
        }
    }
}
