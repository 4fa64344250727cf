//! What will be inactive on a node because of its kernel, as far as its Node tells.

use std::collections::BTreeMap;

use ferrolb_core::kernel::KernelVersion;
use ferrolb_core::reason::MANUAL;
use serde_json::Value;

use crate::commands::shared::cluster::names;

/// The lines of `preflight` about kernels: one for each group of nodes with the same limits.
pub(super) fn summary<'a>(nodes: impl Iterator<Item = &'a Value>) -> String {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        if let Some(limits) = limits(&node["status"]["nodeInfo"]) {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            groups.entry(limits).or_default().push(name);
        }
    }
    let lines: Vec<String> = groups
        .iter()
        .map(|(limits, nodes)| {
            format!(
                "kernel          {}: {limits}. See {MANUAL}/requirements.md\n",
                names(nodes)
            )
        })
        .collect();
    lines.concat()
}

fn limits(node_info: &Value) -> Option<String> {
    const NO_HANDOVER: &str = "connection handover will be inactive, and layer 2 failover takes as long as with MetalLB unless you set `gossip.fast-detection: true`";

    let os = node_info["osImage"].as_str().unwrap_or_default();
    if os.starts_with("Talos") {
        return Some(format!(
            "Talos lacks the kernel modules nft_dup_ipv4 and nft_dup_ipv6, so {NO_HANDOVER}"
        ));
    }
    let version = KernelVersion::parse(node_info["kernelVersion"].as_str()?)?;
    let sentences: Vec<String> = [
        (KernelVersion::OLDEST, "FerroLB may not work at all"),
        (KernelVersion::HANDOVER, NO_HANDOVER),
        (
            KernelVersion::FORWARDING_CHECK,
            "the forwarding check after a reboot will be inactive",
        ),
    ]
    .into_iter()
    .filter(|(required, _)| version < *required)
    .map(|(required, effect)| format!("Without {required}, {effect}"))
    .collect();
    (!sentences.is_empty()).then(|| format!("{version}. {}", sentences.join(". ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_what_each_kernel_lacks() {
        let topics = ["not work", "nft_dup", "handover", "forwarding check"];
        let cases: [(&str, &str, &[&str]); 9] = [
            (
                "CentOS 6",
                "2.6.32-754.el6",
                &["not work", "handover", "forwarding check"],
            ),
            (
                "CentOS Linux 7 (Core)",
                "3.10.0-1160.el7.x86_64",
                &["handover", "forwarding check"],
            ),
            (
                "Debian GNU/Linux 9",
                "4.9.0-19-amd64",
                &["handover", "forwarding check"],
            ),
            ("Ubuntu 18.04.6 LTS", "4.15.0-213-generic", &["handover"]),
            ("Talos (v1.8.0)", "6.6.52-talos", &["nft_dup", "handover"]),
            ("Rocky Linux 8.10", "4.18.0-553.el8_10.x86_64", &[]),
            ("Debian GNU/Linux 12", "6.1-rc1", &[]),
            ("", "", &[]),
            ("", "3.x", &[]),
        ];
        for (os, kernel, expected) in cases {
            let status = json!({"nodeInfo": {"osImage": os, "kernelVersion": kernel}});
            let nodes =
                ["a", "b"].map(|name| json!({"metadata": {"name": name}, "status": status}));
            let text = summary(nodes.iter());
            let found: Vec<&str> = topics
                .into_iter()
                .filter(|topic| text.contains(topic))
                .collect();
            assert_eq!(found, expected, "{kernel}: {text}");
            assert_eq!(text.contains("a, b: "), !expected.is_empty(), "{text}");
        }
    }
}
