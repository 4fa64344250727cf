//! The controller's part of [IP conflict detection](crate::ip_conflicts): its probe [`requests`], and the [`owners`] of IPs that they find.
//!
//! These modules know no Services. [`super::reservations`] applies their results to Services.

mod devices;
pub(super) mod owners;
pub(super) mod requests;
