//! `ferrolb preflight` on a cluster that has neither FerroLB nor MetalLB.

use std::collections::BTreeMap;
use std::io::{self, Write};

use ferrolb_core::reason::Severity;

use super::{instructions, nodes, write_verdict};
use crate::commands::shared::cluster::options::ClusterOptions;
use crate::commands::shared::cluster::other_load_balancers::{possible_competitors, servicelb};
use crate::commands::shared::cluster::report::Report;
use crate::commands::shared::cluster::{Finding, strict_arp};
use crate::commands::shared::helm::placement::Placement;
use crate::kubernetes::Observer;

pub struct FirstInstallation {
    kubernetes: String,
    /// Lines about the speakers' nodes.
    summary: String,
    findings: Vec<Finding>,
    /// The commands for this cluster.
    instructions: Vec<String>,
}

impl FirstInstallation {
    /// # Errors
    /// The API server does not respond, or rejects a request.
    pub async fn read(observer: &Observer, options: &ClusterOptions) -> anyhow::Result<Self> {
        let daemon_sets = observer.daemon_sets().await?;
        let (summary, of_nodes) =
            nodes::summary(observer, None, Placement::Manifests, false, None).await?;
        let findings = servicelb(&daemon_sets, Severity::Error)
            .chain(of_nodes)
            .chain(possible_competitors(&daemon_sets))
            .chain(strict_arp::finding(observer, &daemon_sets).await)
            .collect();
        let kubernetes = observer.version().await?;
        Ok(Self {
            instructions: instructions::for_first_installation(observer, options, &kubernetes),
            kubernetes,
            summary,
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
        out.write_all(self.summary.as_bytes())?;
        let report = Report::new(&self.findings, &BTreeMap::new());
        report.write(out)?;
        write_verdict(out, report.count(Severity::Error), 0, &self.instructions)
    }
}
