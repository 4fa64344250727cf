//! Layer 2 on real interfaces in network namespaces. `tests/run net` runs these tests as root.
//!
//! CONTRIBUTING.md explains the submodules `slow`, `timed` and `needs_*`.
#![expect(clippy::unwrap_used, reason = "tests")]

mod arp;
mod conflict;
mod failover;
mod firewall;
mod forwarding;
mod frames;
mod handover;
mod host;
mod interfaces;
mod lan;
#[path = "../support/latency.rs"]
mod latency;
#[path = "../support/log.rs"]
mod log;
mod ndp;
mod old_kernel;
mod ping;
mod reachability;
mod sockets;
mod spare_ports;
mod stacked;
mod stalled;
mod tester;
mod vip;
mod vlan;
mod world;
