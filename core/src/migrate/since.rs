//! The first release of MetalLB with each field or behaviour that more than one module has to know.

use super::Release;

// Fields of IPAddressPool.
pub(super) const SERVICE_ALLOCATION: Release = Release::new(13, 8);

// Fields of advertisements.
pub(super) const SERVICE_SELECTORS: Release = Release::new(16, 0);
pub(super) const AS_PATH_PREPEND: Release = Release::new(16, 2);

// Fields of BGPPeer.
pub(super) const VRF: Release = Release::new(13, 8);
pub(super) const CONNECT_TIME: Release = Release::new(14, 4);
pub(super) const DISABLE_MP: Release = Release::new(14, 4);
pub(super) const GRACEFUL_RESTART: Release = Release::new(14, 6);
pub(super) const DUAL_STACK: Release = Release::new(15, 0);
pub(super) const LOCAL_ASN: Release = Release::new(16, 0);

/// Earlier releases cannot tell a hold time or a keepalive time of 0 from an absent one.
pub(super) const ZERO_TIMES: Release = Release::new(14, 9);

/// With FRR, only the peers that select the same node have to suit each other. Earlier releases compare all peers.
pub(super) const PEERS_PER_NODE: Release = Release::new(16, 0);
