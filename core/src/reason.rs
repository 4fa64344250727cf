//! Why something does not work. Decisions return reasons, which Events, logs, metrics and commands show.
//!
//! Each kind of reason is a struct in the submodule for its topic. Its [`Describe`] implementation has everything else: the [`Code`], the
//! severity, the Event, the message, the advice, and in its doc comment the entry in the manual.
//! Messages begin like those of MetalLB 0.12.1, where MetalLB has one.
//! [`report`] decides when to show a reason, and [`causes`] which reasons explain others.
//! To change a problem's advice, search for its variant of [`Code`].
//!
//! A problem that only a command can find needs no Event, so the command builds a [`Description`] where it finds the problem.
//!
//! `docs/tools/generate.py` collects the entries for `docs/problems.md`, and fails if a code has none. An entry has the heading
//! ``Manual: `CODE` (SECTION)``, a paragraph that begins with `Cause:`, and one that begins with `Fix:`. Its links are relative to `docs/`.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::go::quote::quote;
use serde::{Deserialize, Serialize};

use crate::text::excerpt;
use crate::view::{KubernetesEvent, ObjectKey, ObjectReference};

pub mod advice;
mod allocation;
mod annotations;
mod announcement;
mod api_server;
mod bgp;
pub mod causes;
mod code;
mod configuration;
mod facts;
mod interfaces;
mod ip_in_use;
mod layer2;
pub mod report;
mod requests;
mod sharing;
mod status;

pub use self::allocation::*;
pub use self::annotations::*;
pub use self::announcement::*;
pub use self::api_server::*;
pub use self::bgp::*;
pub use self::code::Code;
pub use self::configuration::*;
pub use self::facts::{Facts, ProbeFailure};
pub use self::interfaces::*;
pub use self::ip_in_use::*;
pub use self::layer2::*;
pub use self::requests::*;
pub use self::sharing::*;
pub use self::status::*;

/// Advice links to the manual by URL, because the reader of an Event has no checkout.
pub const MANUAL: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main/docs");

/// The API server accepts Event messages of up to 1,024 bytes; ours quote annotations, which may be longer.
const MAX_MESSAGE: usize = 1024;

/// MetalLB's Event reasons for a Service without an IP, and for an IP that is not announced.
const ALLOCATION_FAILED: &str = "AllocationFailed";
const ANNOUNCE_FAILED: &str = "announceFailed";

/// Tools create the objects of a configuration one after the other, and the watches of Services and Namespaces are not in step.
const APPLY_TIME: Duration = Duration::from_secs(10);

/// Every rollout leaves a Service without endpoints or announcers for a moment.
const ROLLOUT_TIME: Duration = Duration::from_secs(30);

/// The time between two Events about a cause that can change every few seconds.
const FLAP_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    #[default]
    Error,
    Warning,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

/// How a reason is classified and reported.
#[derive(Debug, Clone, Copy)]
pub struct Classification {
    code: Code,
    severity: Severity,
    event: &'static str,
    records_event: bool,
    delay: Duration,
    needs_confirmation: bool,
    /// The least time before another cause is reported, if that differs from `delay`.
    change_delay: Option<Duration>,
    remedy: Remedy,
}

/// What the configuration has to do with a reason. This decides what is added about the [`ConfigLocation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remedy {
    Elsewhere,
    /// A newer configuration that was rejected may solve the problem.
    EditConfig,
    /// Also, an advertisement that selects no pool may be the cause.
    ExtendPool,
    /// Also, the advice is to add something, so it ends with where the configuration is.
    AddToConfig,
}

impl Classification {
    /// `event` is the `reason` of the Kubernetes Event.
    const fn error(code: Code, event: &'static str) -> Self {
        Self {
            code,
            severity: Severity::Error,
            event,
            records_event: true,
            delay: Duration::ZERO,
            needs_confirmation: false,
            change_delay: None,
            remedy: Remedy::Elsewhere,
        }
    }

    const fn warning(code: Code, event: &'static str) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::error(code, event)
        }
    }

    /// An error that is only logged, counted in the metrics and served to the commands.
    const fn error_without_event(code: Code) -> Self {
        Self {
            records_event: false,
            ..Self::error(code, code.as_str())
        }
    }

    /// The problem is real but often brief. Commands show it at once, and the Event waits.
    const fn event_after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Nothing is known to be wrong before the condition has lasted this long.
    const fn confirmed_after(self, delay: Duration) -> Self {
        Self {
            delay,
            needs_confirmation: true,
            ..self
        }
    }

    const fn may_flap(self) -> Self {
        Self {
            change_delay: Some(FLAP_INTERVAL),
            ..self
        }
    }

    const fn remedy(self, remedy: Remedy) -> Self {
        Self { remedy, ..self }
    }
}

/// Defines a kind of reason.
pub trait Describe: Any + fmt::Debug + Send + Sync + DynEq {
    fn classification(&self) -> Classification;

    /// What is wrong.
    fn message(&self) -> String;

    /// How to correct it, or empty. The module [`advice`] has the rule for fixes that can change an IP.
    fn advice(&self) -> String;

    /// The message of the Event, if MetalLB's differs from [`Describe::message`].
    fn event_message(&self) -> Option<String> {
        None
    }

    /// Distinguishes problems of one object with the same code, such as the sessions of a node.
    fn subject(&self) -> String {
        String::new()
    }

    /// `None`: the code tells the commands all that they need.
    fn facts(&self) -> Option<Facts> {
        None
    }

    /// The Services that have the IP which this Service waits for.
    fn holders(&self) -> &[ObjectKey] {
        &[]
    }

    /// The reason without the details whose change deserves no new Event. For example, thousands of Services may wait for one IP, and
    /// its holder does not matter to them. `None`: every change does, because users follow the advice and need to see what is still wrong.
    fn without_details(&self) -> Option<Reason> {
        None
    }

    /// The reason without what must not be served over HTTP, which everyone in the cluster can read. `None`: it has no secrets.
    fn without_secrets(&self) -> Option<Reason> {
        None
    }
}

/// Lets reasons of different types be compared.
pub trait DynEq {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: Any + Eq> DynEq for T {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

/// Where the configuration is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigLocation {
    /// The newest configuration, which may have what is missing, is rejected because of this object.
    Rejected(ObjectReference),
    /// The namespace of the custom resources, and the advertisements there that select no pool.
    Namespace(Arc<str>, Vec<String>),
    ConfigMap(ObjectReference),
}

/// A reason of any kind, cheap to clone.
#[derive(Debug, Clone)]
pub struct Reason {
    inner: Arc<dyn Describe>,
    location: Option<Arc<ConfigLocation>>,
    deleted_holder: Option<Arc<DeletedHolder>>,
}

impl PartialEq for Reason {
    fn eq(&self, other: &Self) -> bool {
        self.is_same_problem(other)
            && self.location == other.location
            && self.deleted_holder == other.deleted_holder
    }
}

impl Eq for Reason {}

impl Reason {
    pub fn new(reason: impl Describe) -> Self {
        Self {
            inner: Arc::new(reason),
            location: None,
            deleted_holder: None,
        }
    }

    /// The details, if the reason is of this kind.
    pub fn get<T: Describe>(&self) -> Option<&T> {
        (&*self.inner as &dyn Any).downcast_ref()
    }

    pub fn is<T: Describe>(&self) -> bool {
        self.get::<T>().is_some()
    }

    /// Changes the details, if the reason is of this kind.
    pub(crate) fn modify<T: Describe + Clone>(&mut self, change: impl FnOnce(&mut T)) {
        if let Some(mut details) = self.get::<T>().cloned() {
            change(&mut details);
            self.inner = Arc::new(details);
        }
    }

    pub fn code(&self) -> Code {
        self.inner.classification().code
    }

    pub fn severity(&self) -> Severity {
        self.inner.classification().severity
    }

    /// The `reason` of the Event.
    pub fn event(&self) -> &'static str {
        self.inner.classification().event
    }

    /// See [`Describe::subject`].
    pub fn subject(&self) -> String {
        self.inner.subject()
    }

    /// See [`Describe::facts`].
    pub fn facts(&self) -> Option<Facts> {
        self.inner.facts()
    }

    pub fn location(&self) -> Option<&ConfigLocation> {
        self.location.as_deref()
    }

    /// How to correct the problem, or empty.
    pub fn fix(&self) -> String {
        if let Some(holder) = &self.deleted_holder {
            return holder.advice();
        }
        let advice = self.inner.advice();
        match (self.location(), self.inner.classification().remedy) {
            (Some(ConfigLocation::Rejected(object)), _) => {
                format!(
                    "the newest configuration, which may solve this, is refused: see the Events of {object}"
                )
            }
            (Some(ConfigLocation::Namespace(name, _)), Remedy::AddToConfig) => {
                format!("{advice} in the namespace {name}")
            }
            (Some(ConfigLocation::ConfigMap(map)), Remedy::AddToConfig) => {
                format!("{advice} in {map}")
            }
            _ => advice,
        }
    }

    pub fn describe(&self) -> Description {
        Description {
            code: self.code(),
            severity: self.severity(),
            message: self.to_string(),
            advice: self.fix(),
        }
    }

    /// Adds where the configuration is, if a change there can solve the problem.
    pub(crate) fn in_configuration(self, location: Option<&ConfigLocation>) -> Self {
        let remedy = self.inner.classification().remedy;
        let matters = |location: &&ConfigLocation| match (remedy, location) {
            (Remedy::Elsewhere, _) => false,
            (Remedy::AddToConfig, _) | (_, ConfigLocation::Rejected(_)) => true,
            (Remedy::ExtendPool, ConfigLocation::Namespace(_, idle)) => !idle.is_empty(),
            (Remedy::ExtendPool | Remedy::EditConfig, _) => false,
        };
        Self {
            location: location.filter(matters).cloned().map(Arc::new),
            ..self
        }
    }

    /// Adds that only a pending deletion keeps the IP in use, if all its holders wait for finalizers.
    pub(crate) fn with_deleted_holder<'a>(
        self,
        finalizers_of: impl Fn(&ObjectKey) -> &'a [String],
    ) -> Self {
        let holders = self.inner.holders();
        let are_deleted = holders
            .iter()
            .all(|holder| !finalizers_of(holder).is_empty());
        let deleted_holder = holders.first().filter(|_| are_deleted).map(|holder| {
            Arc::new(DeletedHolder {
                service: holder.clone(),
                finalizer: excerpt(&finalizers_of(holder)[0]),
            })
        });
        Self {
            deleted_holder,
            ..self
        }
    }

    /// Compares two reasons regardless of where the configuration is.
    fn is_same_problem(&self, other: &Self) -> bool {
        (*self.inner).equals(&*other.inner as &dyn Any)
    }

    fn without_details(&self) -> Self {
        self.replaced_by(self.inner.without_details())
    }

    fn without_secrets(&self) -> Self {
        self.replaced_by(self.inner.without_secrets())
    }

    fn replaced_by(&self, other: Option<Self>) -> Self {
        Self {
            inner: other.map_or_else(|| self.inner.clone(), |other| other.inner),
            ..self.clone()
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.message())?;
        if let Some(holder) = &self.deleted_holder {
            write!(f, "; {holder}")?;
        }
        if let Some(ConfigLocation::Namespace(_, idle)) = self.location() {
            for advertisement in idle {
                write!(f, "; {advertisement}")?;
            }
        }
        Ok(())
    }
}

/// A reason, and the object that it is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub about: ObjectReference,
    pub reason: Reason,
}

impl Problem {
    pub fn event(&self) -> KubernetesEvent {
        KubernetesEvent {
            about: self.about.clone(),
            warning: true,
            reason: self.reason.event(),
            message: self.message(),
        }
    }

    /// The text of an Event or a log line: what is wrong, how to correct it, and the code.
    pub fn message(&self) -> String {
        let reason = &self.reason;
        let mut text = match reason.inner.event_message() {
            Some(message) => message,
            None if reason.event() == ALLOCATION_FAILED => {
                let service = quote(self.about.key.as_str());
                format!("Failed to allocate IP for {service}: {reason}")
            }
            None => reason.to_string(),
        };
        let ending = match reason.fix().as_str() {
            "" => format!(" [{}]", reason.code()),
            fix => format!(" ({fix}) [{}]", reason.code()),
        };
        // The advice stays complete, because its end says which IPs can change.
        let room = MAX_MESSAGE.saturating_sub(ending.len() + "...".len());
        if text.len() > room {
            text.truncate(text.floor_char_boundary(room));
            text.push_str("...");
        }
        text + &ending
    }

    /// Splits a [`Problem::message`] into its text and its code. An Event has no field for the code, and MetalLB's Events have no code.
    pub fn split_message(message: &str) -> Option<(&str, Code)> {
        let (text, code) = message.strip_suffix(']')?.rsplit_once(" [")?;
        Some((text, Code::from_name(code)?))
    }
}

/// What a command prints about a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    pub code: Code,
    pub severity: Severity,
    pub message: String,
    pub advice: String,
}

impl Description {
    pub fn error(code: Code, message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            code,
            severity: Severity::Error,
            message: message.into(),
            advice: advice.into(),
        }
    }

    pub fn warning(code: Code, message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::error(code, message, advice)
        }
    }
}
