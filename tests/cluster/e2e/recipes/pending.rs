//! Replaces a real MetalLB 0.12.1 that has a full pool and a pending Service, in each way that the manual and `preflight` offer.

mod giving_up;
mod helm;
mod manifests;
mod private_registry;
mod second_speakers;
mod stalled_helm;
mod taints;
