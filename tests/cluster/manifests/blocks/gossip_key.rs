//! The blocks that change the gossip key. A new key without a restart gives IPs two owners as soon as one speaker restarts.
//!
//! `recipes::gossip_key` runs the blocks with real speakers.

use serde_json::json;

use super::PERMISSIVE;
use super::clusters::{Cluster, Terminal};
use super::table;
use crate::lab::{apply, get, kubectl};

const NAMESPACE: &str = "--namespace=metallb-system";

struct Installation {
    cluster: Cluster,
    /// The first line of the block for this installation.
    comment: &'static str,
    secret: &'static str,
    daemon_set: &'static str,
}

const MANIFESTS: Installation = Installation {
    cluster: Cluster::FerroLb,
    comment: "# Manifests",
    secret: "memberlist",
    daemon_set: "speaker",
};

const HELM: Installation = Installation {
    cluster: Cluster::FerroLbChart,
    comment: "# Helm",
    secret: "metallb-memberlist",
    daemon_set: "metallb-speaker",
};

impl Installation {
    /// This installation's block, in which the operator has written the name of an existing Secret.
    fn block(&self, secret: &str) -> String {
        let block = table::block("docs/security.md", "Change the gossip key", self.comment);
        let block = block.replace(&format!(" {} ", self.secret), &format!(" {secret} "));
        format!("{PERMISSIVE}\n{block}")
    }

    /// Without a controller manager, the DaemonSet gets no pod.
    fn create_speaker(&self) {
        let daemon_set = get(&["daemonset", self.daemon_set, "-n", "metallb-system"]);
        let mut pod = daemon_set["spec"]["template"].clone();
        (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
        pod["metadata"]["name"] = json!("speaker");
        pod["metadata"]["namespace"] = json!("metallb-system");
        apply(&pod.to_string());
    }

    fn key(&self) -> String {
        let template = "-o=go-template={{.data.secretkey | base64decode}}";
        kubectl(&["get", "secret", NAMESPACE, self.secret, template])
    }
}

fn has_speaker() -> bool {
    !kubectl(&["get", "pods", NAMESPACE, "-o=name"]).is_empty()
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn key_changes_only_if_the_block_also_restarts_the_speakers() {
    for (installed, other) in [(&MANIFESTS, &HELM), (&HELM, &MANIFESTS)] {
        let terminal = Terminal::open(installed.cluster);
        let (secret, old_key) = (installed.secret, "--from-literal=secretkey=old");
        kubectl(&["create", "secret", "generic", NAMESPACE, secret, old_key]);
        terminal.paste(&installed.block(secret)).unwrap_err();
        assert_eq!(installed.key(), "old");

        installed.create_speaker();
        terminal.paste(&other.block(secret)).unwrap_err();
        terminal.paste(&installed.block("absent")).unwrap_err();
        assert_eq!((&*installed.key(), has_speaker()), ("old", true));

        terminal.paste(&installed.block(secret)).unwrap();
        assert!(!has_speaker());
        // Speakers use only the first 16 characters of the secret, so each of those has to hold more than a hexadecimal digit.
        let key = installed.key();
        let used = &key.as_bytes()[..16];
        assert!(!used.iter().all(u8::is_ascii_hexdigit), "{key}");
    }
}
