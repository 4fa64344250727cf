//! Why new pools cannot be used. The message starts like that of MetalLB 0.12.1.

use std::fmt;

use thiserror::Error;

use crate::config::pool_index::PoolError;
use crate::text::MAX_NAMES;
use crate::view::ObjectKey;

/// Assigned addresses that are not in the new pools.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct IncompatiblePools(pub Vec<(ObjectKey, PoolError)>);

impl fmt::Display for IncompatiblePools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = self.0.iter().take(MAX_NAMES).map(|(service, why)| {
            let ip = why.ip();
            format!("service \"{service}\" cannot own \"{ip}\" under new config ({why})")
        });
        let more = self.0.len().saturating_sub(MAX_NAMES);
        let more = (more > 0).then(|| format!("and {more} more"));
        let services: Vec<String> = services.chain(more).collect();
        write!(
            f,
            "new config not compatible with assigned IPs: {}. To renumber, list the new range before the old one, move the services, then remove the old range",
            services.join("; ")
        )
    }
}
