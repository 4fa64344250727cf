//! `ferrolb preflight` on a cluster that has neither FerroLB nor MetalLB.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use ferrolb_core::reason::Severity;

use super::{READY, nodes};
use crate::commands::shared::cluster::Finding;
use crate::commands::shared::cluster::other_load_balancers::{possible_competitors, servicelb};
use crate::commands::shared::cluster::report::Report;
use crate::kubernetes::Observer;

pub struct FirstInstallation {
    kubernetes: String,
    /// Lines about the speakers' nodes.
    outlook: String,
    findings: Vec<Finding>,
}

impl FirstInstallation {
    /// # Errors
    /// The API server does not respond, or rejects a request.
    pub async fn read(observer: &Observer) -> anyhow::Result<Self> {
        let daemon_sets = observer.daemon_sets().await?;
        let (outlook, of_nodes) = nodes::outlook(observer, &BTreeSet::new(), None).await?;
        let findings = servicelb(&daemon_sets, Severity::Error)
            .chain(of_nodes)
            .chain(possible_competitors(&daemon_sets))
            .collect();
        Ok(Self {
            kubernetes: observer.version().await?,
            outlook,
            findings,
        })
    }

    /// Writes the result. Returns whether nothing blocks the installation.
    ///
    /// # Errors
    /// The output is closed.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<bool> {
        writeln!(
            out,
            "Neither FerroLB nor MetalLB is installed on Kubernetes {}",
            self.kubernetes
        )?;
        out.write_all(self.outlook.as_bytes())?;
        Report::new(&self.findings, &BTreeMap::new()).write(out)?;
        let is_ready = !self.findings.iter().any(Finding::is_error);
        if is_ready {
            writeln!(out, "{READY}")?;
        }
        Ok(is_ready)
    }
}
