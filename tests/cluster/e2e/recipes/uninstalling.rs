//! The blocks of "Uninstalling", for the tests in which MetalLB's pods still serve. `backup` uninstalls a FerroLB.

use std::path::Path;

use crate::kubectl;
use crate::manual::{Section, paste};

/// Changes whenever an object that the blocks could delete is deleted, or is about to be.
fn objects() -> String {
    let kinds =
        "namespaces,crd,clusterroles,deployments,daemonsets,configmaps,secrets,serviceaccounts";
    let fields = "jsonpath={range .items[*]}{.metadata['uid', 'deletionTimestamp']} {end}";
    kubectl(&["get", "-n", "metallb-system", kinds, "-o", fields])
}

/// Pastes both blocks in `dist/`. With `SAVE_ANYWAY`, the backup cannot be what stops them.
pub(super) fn assert_both_blocks_stop(dist: &Path) {
    let blocks = |heading| Section::of("docs/install.md", heading).blocks("sh");
    let function = blocks("Back up").concat();
    let before = objects();
    let [manifests, helm] = &blocks("Uninstalling")[..] else {
        panic!("the section has two blocks");
    };
    for block in [manifests, helm] {
        paste(dist, &format!("set +e; SAVE_ANYWAY=yes\n{function}{block}")).unwrap_err();
        assert!(!dist.join("ferrolb-backup").exists(), "{block}");
        assert_eq!(objects(), before, "{block}");
    }
}
