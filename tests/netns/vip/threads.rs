//! The VIP on nodes without a free process ID.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use super::{Client, Cluster, FERROLB};
use crate::world::now;

#[path = "../../support/threads.rs"]
mod limit;

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn vip_moves_between_nodes_that_cannot_start_a_thread() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("ferrolb");
    let script = format!(
        "#!/bin/sh\nexec {} '{FERROLB}' \"$@\"\n",
        limit::AS_NOBODY.join(" ")
    );
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let mut cluster = Cluster::with(program.to_str().unwrap(), &[]);
    let client = Client::start(&cluster.lan.client);
    let owner = cluster.settled_owner();
    client.wait_until_served_by(owner);

    let running = cluster.running.iter().flatten();
    limit::forbid_new(&running.map(|running| running.0.id()).collect::<Vec<_>>());
    cluster.lan.cut(owner.into());
    client.recovers(now(), Some(owner));
    for running in cluster.running.iter_mut().flatten() {
        assert_eq!(running.0.try_wait().unwrap(), None);
    }
}
