//! Tracks which configuration is active.
//!
//! Controller and speaker each own a [`LiveConfig`], which takes snapshots of all objects, and the time. An invalid or deleted configuration
//! changes nothing. A valid one waits until the component has decided whether it may replace the active configuration.
//!
//! The first snapshot is the stored configuration, if there is one. Each snapshot goes through these steps:
//!
//! 1. [`Sources`] decides which objects count: those of one format, including recently deleted ones.
//! 2. The objects are parsed. A valid result becomes the candidate.
//! 3. The component's `may_replace` accepts or rejects the candidate. It judges a rejected one again every second, so that the edit takes
//!    effect as soon as nothing blocks it.
//!
//! A component without an active configuration accepts any valid one. MetalLB's RBAC permits no stored configuration, so a component that
//! restarts under it accepts a ConfigMap that the running ones reject.
//!
//! [`State`] says whether the component may start. While an earlier configuration is kept, the controller still assigns new IPs from it,
//! except from deleted pools.

use std::sync::Arc;
use std::time::Instant;

use ferrolb_compat::Format;
use tracing::field::{DisplayValue, display};

use super::Config;
use super::parse::parse_source;
use super::sources::Sources;
use crate::status::ResourceStatus;
use crate::view::{ConfigSnapshot, ConfigSource, ObjectKey, ObjectReference};

const NOT_FOUND: &str = "there is neither the ConfigMap nor any custom resource";

/// The state of the configuration in the controller or a speaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// There has never been a configuration.
    None,
    /// The newest configuration is active.
    Valid,
    /// The newest configuration is invalid, rejected or deleted; an earlier one stays active.
    Kept,
    /// The newest configuration cannot be used, and no earlier one is known. Also the state before anything has been read.
    Refused,
}

impl State {
    /// Whether the component may start: join the other speakers, announce, assign addresses, and report that it is ready. Otherwise the
    /// instances that have an earlier configuration keep the addresses, and a rolling update stops at this pod.
    pub const fn may_start(self) -> bool {
        !matches!(self, Self::Refused)
    }
}

/// Why a component rejects a valid configuration: the path of the error, as for [`ConfigSource::object`], and its text.
pub(crate) type Rejection = (String, String);

#[derive(Debug, Clone, Default)]
pub(crate) struct LiveConfig {
    sources: Sources,
    /// Whether another snapshot follows at once.
    pub(crate) is_changing: bool,
    /// What the newest configuration was read from. `None`: it was deleted, or nothing is known yet.
    source: Option<Arc<ConfigSource>>,
    /// Why the newest configuration is not used, and the object with the error.
    refused: Option<(Option<ObjectReference>, String)>,
    /// A valid configuration that is not active yet. An active one with an invalid BGPPeer stays here too, because node labels can change.
    candidate: Option<(Arc<Config>, Arc<ConfigSource>)>,
    /// Whether the component has accepted or rejected the candidate.
    is_decided: bool,
    pub(crate) current: Option<Arc<Config>>,
    /// The source of the last active configuration without any error. Components that start later continue with it.
    pub(crate) active_source: Option<Arc<ConfigSource>>,
    pub(crate) errors: u64,
}

impl LiveConfig {
    /// Takes a snapshot of all objects.
    pub(crate) fn update(&mut self, snapshot: &ConfigSnapshot) {
        self.is_changing = snapshot.is_changing;
        if !self.is_changing {
            self.sources.update(snapshot);
            self.read();
        }
    }

    /// Applies deletions whose delay has expired. Call this every second.
    pub(crate) fn pass_time(&mut self, now: Instant) {
        if self.sources.pass_time(now) {
            self.read();
        }
    }

    fn read(&mut self) {
        let source = self.sources.current().map(Arc::new);
        let is_first = self.source.is_none() && self.refused.is_none();
        if source == self.source && !is_first {
            return;
        }
        self.source.clone_from(&source);
        self.refused = None;
        // A candidate that the component has neither accepted nor rejected is the last valid configuration, so it is kept even if the next
        // one is invalid.
        self.candidate.take_if(|_| self.is_decided);
        if let Some(source) = source {
            match parse_source(&source) {
                Ok(config) => {
                    self.candidate = Some((Arc::new(config), source));
                    self.is_decided = false;
                }
                Err(error) => {
                    let object = source.object(&error.first().path);
                    self.refuse(Some(object), error.to_string());
                }
            }
        }
        if self.source().is_none() {
            // At startup, the last configuration is the stored one.
            let last = self.active_source.as_ref().or(self.source.as_ref());
            let object = last.map(|source| {
                source
                    .first_resource()
                    .unwrap_or_else(|| source.config_map())
            });
            self.refuse(object, NOT_FOUND.to_owned());
        }
    }

    /// The configuration to accept or reject. While the Services are unknown, as before startup, only an initial configuration is returned.
    pub(crate) fn candidate(&self, knows_services: bool) -> Option<Arc<Config>> {
        let (config, _) = self.candidate.as_ref()?;
        (knows_services || self.current.is_none()).then(|| config.clone())
    }

    /// Decides whether the candidate replaces the active configuration, and returns whether it does. If no configuration is active, any
    /// candidate is accepted.
    pub(crate) fn decide(&mut self, answer: Result<(), Rejection>) -> bool {
        self.decide_with_error(answer, None)
    }

    /// Like [`LiveConfig::decide`]. `peer_error` is reported, but does not keep the rest of the configuration from being used.
    pub(crate) fn decide_with_error(
        &mut self,
        answer: Result<(), Rejection>,
        peer_error: Option<Rejection>,
    ) -> bool {
        let Some((config, source)) = self.candidate.clone() else {
            return false;
        };
        self.is_decided = true;
        let current = self.current.as_ref();
        let is_used = current.is_none_or(|active| answer.is_ok() && !Arc::ptr_eq(active, &config));
        if is_used {
            tracing::info!(
                event = "configLoaded",
                configmap = self.config_map(),
                pools = config.pools.len(),
                peers = config.peers.len(),
                "configuration loaded"
            );
            // A component that started with an invalid peer would have no session with it, while running speakers keep theirs.
            if config.invalid_peers.is_empty() {
                self.active_source = Some(source.clone());
                self.candidate = None;
            }
            self.sources.in_use = Some(config.format);
            self.current = Some(config);
        }
        // The candidate may be older than the newest configuration, whose error must stay.
        if self.source() == Some(&*source) {
            match answer.err().or(peer_error) {
                None => self.refused = None,
                Some((path, error)) => self.refuse(Some(source.object(&path)), error),
            }
        }
        is_used
    }

    fn refuse(&mut self, object: Option<ObjectReference>, error: String) {
        let refused = Some((object, error));
        if refused == self.refused {
            return;
        }
        self.refused = refused;
        self.errors += 1;
        let is_peer = self
            .refused()
            .is_some_and(|object| object.kind == "BGPPeer");
        tracing::error!(
            event = "configStale",
            configmap = self.config_map(),
            error = self.error(),
            "configuration refused, {}",
            if is_peer && self.loaded() {
                "but only for this peer, whose last valid settings stay in use"
            } else if self.loaded() {
                "keeping the last valid one"
            } else {
                "no earlier one is known"
            }
        );
    }

    /// For logs.
    fn config_map(&self) -> Option<DisplayValue<&ObjectKey>> {
        let source = self.source.as_ref();
        let uses_resources = source.is_some_and(|source| source.resources.is_some());
        (!uses_resources).then(|| display(&self.sources.newest.source.key))
    }

    pub(crate) fn format(&self) -> Format {
        self.sources.in_use.unwrap_or_default()
    }

    pub(crate) fn loaded(&self) -> bool {
        self.current.is_some()
    }

    pub(crate) fn state(&self) -> State {
        let is_empty =
            |source: &ConfigSource| source.config.is_none() && source.resources.is_none();
        match (self.loaded(), self.error()) {
            (true, None) => State::Valid,
            (true, Some(_)) => State::Kept,
            (false, Some(_)) if self.source().is_none_or(is_empty) => State::None,
            (false, _) => State::Refused,
        }
    }

    /// Whether no component of this installation has had a configuration yet.
    pub(crate) fn awaits_first_config(&self) -> bool {
        self.state() == State::None && self.sources.newest.is_first_installation
    }

    /// Why the newest configuration is not used.
    pub(crate) fn error(&self) -> Option<&str> {
        self.refused.as_ref().map(|(_, error)| &**error)
    }

    /// The object with the error. If all objects were deleted, one of those that existed last.
    pub(crate) fn refused(&self) -> Option<&ObjectReference> {
        self.refused.as_ref()?.0.as_ref()
    }

    /// An object that has no effect, because the configuration has the other format.
    pub(crate) fn ignored(&self) -> Option<ObjectReference> {
        let newest = &self.sources.newest.source;
        if self.source()?.resources.is_some() {
            newest.config.as_ref().map(|_| newest.config_map())
        } else {
            newest.first_resource()
        }
    }

    /// While there is no configuration: a ConfigMap that is only ignored because of its name, and the expected name.
    pub(crate) fn misnamed(&self) -> Option<(&ObjectReference, &str)> {
        let newest = &self.sources.newest;
        let found = newest.misnamed.as_ref().filter(|_| self.source().is_none());
        Some((found?, newest.source.key.name()))
    }

    /// The newest configuration, unless it was deleted.
    pub(crate) fn source(&self) -> Option<&ConfigSource> {
        self.source
            .as_deref()
            .filter(|source| !source.has_lost_definitions)
    }

    /// Whether Services may lose addresses that are no longer in any pool of the custom resources. Tools such as Helm and Argo CD delete
    /// objects and create them again.
    pub(crate) fn is_settled(&self) -> bool {
        self.sources.is_settled && self.source().is_some()
    }

    pub(crate) fn has_pending_deletion(&self) -> bool {
        self.sources.has_pending_deletion()
    }

    /// The status of the configuration. `None` unless custom resources are the configuration, or there has never been a configuration. As
    /// in MetalLB, having no configuration is valid.
    pub(crate) fn status(&self) -> Option<ResourceStatus> {
        let error = match self.source() {
            Some(source) if source.resources.is_some() => self.error(),
            None if self.refused.is_some() && !self.loaded() => None,
            _ => return None,
        };
        Some(ResourceStatus::Configuration(error.map(str::to_owned)))
    }
}

#[cfg(test)]
mod tests;
