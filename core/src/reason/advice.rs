//! Phrases for fixes that can change the IP of a working Service. Components and commands share them.
//!
//! A fix either keeps the IPs of all working Services, or says which can change, and the choice that keeps them comes first.
//! `tests/simulation/scenarios/mistakes/fixes.yaml` has a case for each fix that edits a Service or a pool.

/// The Services have to move first, because a ConfigMap that lacks an assigned IP is rejected.
pub const EXCLUDE_IP: &str =
    "request another IP for each Service that has this one, then exclude it from the address pools";

/// Follows an edit of `externalTrafficPolicy`, the selector or the sharing key. Kubernetes updates Services one after the other, so the
/// first one no longer matches the others, even if all get the same edit.
pub const CHANGES_SHARED_IP: &str = "which can change a shared IP";

/// Follows a step after which only FerroLB writes the status of Services.
pub const CHANGES_FOREIGN_IPS: &str = "which changes the IPs that are in no pool";

/// The advice for a request that has had no effect so far. `correction` makes it count.
pub fn remove_or(correction: &str) -> String {
    format!("remove it to keep the current IP, or {correction}, which can change the IP")
}
