//! What follows if the speaker cannot open packet sockets or list the interfaces of its node.

use ferrolb_protocols::layer2::Problem;

use super::Announcer;

impl Announcer {
    /// Why this speaker cannot serve the layer 2 pools. `None`: it can, or no pool uses layer 2.
    pub fn layer2_outage(&self) -> Option<&str> {
        // Without sockets, layer 2 detects no other problem.
        let [Problem::Unavailable { error }] = &self.detected[..] else {
            return None;
        };
        let config = self.config()?;
        config
            .pools
            .iter()
            .any(|pool| config.l2_advertisements_of(pool).next().is_some())
            .then_some(error)
    }

    /// Whether a speaker that starts should exit, because it can announce nothing. With a BGP peer, an exit would also cost the routes.
    pub fn can_announce_nothing(&self) -> bool {
        self.layer2_outage().is_some() && !self.has_bgp_peer()
    }
}
