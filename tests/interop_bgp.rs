//! BGP and BFD between `ferrolb standalone` and FRR, BIRD and GoBGP.
//!
//! Each test creates its own network namespaces. Needs root and the Debian packages frr, bird2 and gobgpd:
//! `cargo test --test interop_bgp -- --ignored --test-threads=4`.
#![expect(clippy::unwrap_used, reason = "tests")]
#![expect(clippy::print_stdout, reason = "logs of a failed test")]

#[path = "support/kernel.rs"]
mod kernel;
#[path = "interop/bgp/lan.rs"]
mod lan;
#[path = "support/latency.rs"]
mod latency;
#[path = "support/namespace.rs"]
mod namespace;
#[path = "interop/bgp/routers.rs"]
mod routers;
#[path = "interop/bgp/speaker.rs"]
mod speaker;

#[path = "interop/bgp/beside.rs"]
mod beside;
#[path = "interop/bgp/bfd.rs"]
mod bfd;
#[path = "interop/bgp/changes.rs"]
mod changes;
#[path = "interop/bgp/documented.rs"]
mod documented;
#[path = "interop/bgp/every_router.rs"]
mod every_router;
#[path = "interop/bgp/files.rs"]
mod files;
#[path = "interop/bgp/multihop.rs"]
mod multihop;
#[path = "interop/bgp/recorded_tables.rs"]
mod recorded_tables;
#[path = "interop/bgp/recovery.rs"]
mod recovery;
#[path = "interop/bgp/restart.rs"]
mod restart;
#[path = "interop/bgp/unnumbered.rs"]
mod unnumbered;
#[path = "interop/bgp/vrf.rs"]
mod vrf;
#[path = "interop/bgp/weights.rs"]
mod weights;
