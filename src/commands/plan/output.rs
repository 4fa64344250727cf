//! Prints a plan as text or as JSON.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::IpAddr;

use ferrolb_core::prediction::{ConfigChange, NewIps, ServiceChange};
use ferrolb_core::text::{counted, list};
use serde_json::{Value, json};

use super::verdict::Plan;

/// What happens to a Service, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    LosesIp,
    ChangesIp,
    MayLoseIp,
    NotAnnounced,
    GetsIp,
    MayGetIp,
    Pending,
    OtherAnnouncement,
    Removed,
}

impl Effect {
    fn of(change: &ServiceChange) -> Self {
        let keeps = |ips: &[IpAddr]| change.old_ips.iter().all(|ip| ips.contains(ip));
        match &change.new_ips {
            _ if change.is_removed => Self::Removed,
            NewIps::Certain(ips) if !keeps(ips) && ips.is_empty() => Self::LosesIp,
            NewIps::Certain(ips) if !keeps(ips) => Self::ChangesIp,
            _ if change.may_lose_ip => Self::MayLoseIp,
            _ if change.is_withdrawn() => Self::NotAnnounced,
            NewIps::Certain(ips) if ips.is_empty() => Self::Pending,
            NewIps::Certain(ips) if *ips == change.old_ips => Self::OtherAnnouncement,
            NewIps::Certain(_) | NewIps::Any => Self::GetsIp,
            NewIps::AnyOrNone => Self::MayGetIp,
        }
    }

    /// The name in JSON, and the predicate for one Service and for several.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::LosesIp => ["loses-ip", "loses its IP", "lose their IPs"],
            Self::ChangesIp => ["changes-ip", "changes its IP", "change their IPs"],
            Self::MayLoseIp => ["may-lose-ip", "could lose its IP", "could lose their IPs"],
            Self::NotAnnounced => [
                "not-announced",
                "is no longer announced",
                "are no longer announced",
            ],
            Self::GetsIp => ["gets-ip", "gets an IP", "get an IP"],
            Self::MayGetIp => ["may-get-ip", "could get an IP", "could get an IP"],
            Self::Pending => ["pending", "gets no IP", "get no IP"],
            Self::OtherAnnouncement => [
                "other-announcement",
                "is announced differently",
                "are announced differently",
            ],
            Self::Removed => ["removed", "is removed", "are removed"],
        }
    }
}

impl Plan {
    /// Writes all lines but the summary.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.runs_metallb {
            writeln!(
                out,
                "note: MetalLB runs in this cluster, but this is what FerroLB would do"
            )?;
        }
        if self.compares_only_ips {
            writeln!(
                out,
                "note: the active configuration cannot be read, so the changes below are relative to the rejected one. Run `ferrolb status` after applying"
            )?;
        }
        for ConfigChange { object, change } in &self.config {
            writeln!(out, "{object} {change}")?;
        }
        let rows: Vec<[String; 3]> = self
            .services
            .iter()
            .map(|change| [change.key.to_string(), transition(change), reason(change)])
            .collect();
        let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        // A file can have a name that Kubernetes would reject, and that is too long for `format!`.
        let [key_width, ip_width] = [0, 1].map(|column| width(column).min(u8::MAX.into()));
        for [key, ips, reason] in &rows {
            let line = format!("{key:key_width$}   {ips:ip_width$}   {reason}");
            writeln!(out, "{}", line.trim_end())?;
        }
        for (code, message) in &self.errors {
            writeln!(out, "error[{code}] {message}")?;
        }
        for input in &self.unchecked {
            writeln!(out, "not checked: {input}")?;
        }
        Ok(())
    }

    pub(super) fn summary(&self) -> String {
        let mut counts: BTreeMap<Effect, usize> = BTreeMap::new();
        for change in &self.services {
            *counts.entry(Effect::of(change)).or_default() += 1;
        }
        let mut parts = Vec::new();
        let subject = |count: usize, is_first: bool| match is_first {
            true => counted(count, "Service"),
            false => count.to_string(),
        };
        for (effect, count) in counts {
            let [_, one, several] = effect.words();
            let predicate = if count == 1 { one } else { several };
            parts.push(format!("{} {predicate}", subject(count, parts.is_empty())));
        }
        let mut summary = if self.lacks_input {
            "nothing to preview".to_owned()
        } else if self.unchecked.is_empty() {
            let and = if parts.is_empty() { "" } else { "and " };
            let predicate = match (self.compares_only_ips, self.unchanged) {
                (true, 1) => "keeps its IP",
                (true, _) => "keep their IPs",
                (false, 1) => "is unchanged",
                (false, _) => "are unchanged",
            };
            let others = subject(self.unchanged, parts.is_empty());
            parts.push(format!("{and}{others} {predicate}"));
            parts.join(", ")
        } else if parts.is_empty() {
            "partly checked: the checked part affects no Service".to_owned()
        } else {
            format!("partly checked: {}", parts.join(", "))
        };
        if self.compares_only_ips {
            summary += "; cannot tell whether announcements change";
        }
        if self.restarted_peers > 0 {
            let peers = counted(self.restarted_peers, "peer");
            summary += &format!("; the BGP sessions of {peers} restart");
        }
        if !self.errors.is_empty() {
            summary += &format!("; {}", counted(self.errors.len(), "error"));
        }
        if !self.unchecked.is_empty() {
            summary += &format!("; {} not checked", counted(self.unchecked.len(), "input"));
        }
        summary
    }

    pub(super) fn to_json(&self, is_safe: bool) -> Value {
        let config = self
            .config
            .iter()
            .map(|one| json!({"object": one.object, "change": one.change}));
        let errors = self
            .errors
            .iter()
            .map(|(code, message)| json!({"code": code, "message": message}));
        json!({
            "safe": is_safe,
            "runsMetalLB": self.runs_metallb,
            "configuration": Value::from_iter(config),
            "services": Value::from_iter(self.services.iter().map(service_json)),
            "unchanged": self.unchanged,
            "errors": Value::from_iter(errors),
            "unchecked": self.unchecked,
        })
    }
}

fn service_json(change: &ServiceChange) -> Value {
    let after = match &change.new_ips {
        NewIps::Certain(ips) => Some(ips),
        NewIps::Any | NewIps::AnyOrNone => None,
    };
    json!({
        "service": change.key,
        "effect": Effect::of(change).words()[0],
        "harmful": change.is_harmful(),
        "before": change.old_ips,
        "after": after,
        "reason": reason(change),
    })
}

fn transition(change: &ServiceChange) -> String {
    let text = |ips: &[IpAddr]| match ips {
        [] => "no IP".to_owned(),
        _ => list(ips),
    };
    let old = text(&change.old_ips);
    match &change.new_ips {
        NewIps::Certain(ips) if *ips == change.old_ips => old,
        NewIps::Certain(ips) => format!("{old} -> {}", text(ips)),
        NewIps::Any => format!("{old} -> some IP"),
        NewIps::AnyOrNone => format!("{old} -> some IP or none"),
    }
}

fn reason(change: &ServiceChange) -> String {
    let general = match Effect::of(change) {
        Effect::MayLoseIp | Effect::MayGetIp => "the result depends on the order of the writes",
        _ => "",
    };
    let mut parts: Vec<String> = change
        .announcements
        .iter()
        .map(|of_ip| match change.old_ips.len() {
            1 => format!("the IP {of_ip}"),
            _ => format!("{} {of_ip}", of_ip.ip),
        })
        .chain([change.reason.clone(), general.to_owned()])
        .collect();
    parts.retain(|part| !part.is_empty());
    parts.join("; ")
}
