//! BGP and BFD between `ferrolb standalone` and FRR, BIRD and GoBGP.
//!
//! Each test creates its own network namespaces. Needs root and the Debian packages frr, bird2 and gobgpd:
//! `cargo test --test interop -- bgp:: --ignored --test-threads=4`.
#![expect(clippy::print_stdout, reason = "logs of a failed test")]

mod lan;
mod routers;
mod speaker;

mod as_path;
mod beside;
mod bfd;
mod changes;
mod documented;
mod every_router;
mod files;
mod multihop;
mod reconnect;
mod recorded_tables;
mod recovery;
mod restart;
mod shutdown;
mod unnumbered;
mod vrf;
mod weights;
