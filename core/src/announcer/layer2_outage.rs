//! What follows if the speaker cannot open packet sockets or list the interfaces of its node.

use ferrolb_protocols::layer2::Problem;

use super::Announcer;
use crate::config::Config;

impl Announcer {
    /// Why this speaker cannot serve the layer 2 pools. `None`: it can, or no pool uses layer 2.
    pub fn layer2_outage(&self) -> Option<&str> {
        self.layer2_outage_with(self.config()?)
    }

    fn layer2_outage_with(&self, config: &Config) -> Option<&str> {
        // Without sockets, layer 2 detects no other problem.
        let [Problem::Unavailable { error }] = &self.detected[..] else {
            return None;
        };
        config
            .pools
            .iter()
            .any(|pool| config.l2_advertisements_of(pool).next().is_some())
            .then_some(error)
    }

    /// Whether a speaker that starts should exit, because it can announce nothing. With a BGP peer, an exit would also cost the routes.
    pub fn can_announce_nothing(&self) -> bool {
        // Until the start, the stored configuration stays active even if there is a newer one.
        let newest = self.config.candidate(true);
        let Some(config) = newest.as_deref().or(self.config()) else {
            return false;
        };
        self.layer2_outage_with(config).is_some() && !self.has_bgp_peer(config)
    }
}
