use std::net::IpAddr;
use std::os::unix::fs::symlink;

use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::*;

const WEB: &str = "kind: Service\nmetadata: {name: web}\nspec: {type: LoadBalancer}\n";

/// A folder that is being followed.
struct Running {
    folder: Folder,
    changes: mpsc::Receiver<Change>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    fn start(path: &Path) -> Self {
        let (folder, mut other, changes) = Folder::open(path, Arc::from("node-1"), None).unwrap();
        tokio::spawn(async move { while other.recv().await.is_some() {} });
        let stop = CancellationToken::new();
        let task = tokio::spawn(folder.clone().follow(stop.clone()));
        Self {
            folder,
            changes,
            stop,
            task,
        }
    }

    /// The next change of the Service.
    async fn service(&mut self) -> Option<view::Service> {
        loop {
            match self.changes.recv().await.unwrap() {
                Change::Service(service) => return Some(*service),
                Change::ServiceDeleted(_) => return None,
                _ => {}
            }
        }
    }

    async fn assign(&self, service: &view::Service, address: &str) -> Result<(), WriteError> {
        let write = view::StatusWrite {
            key: service.key.clone(),
            resource_version: service.resource_version.clone(),
            addresses: vec![address.parse::<IpAddr>().unwrap()],
            ..view::StatusWrite::default()
        };
        self.folder.write_status(write).await
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap();
    }
}

fn folder_with_web() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("web.yaml"), WEB).unwrap();
    folder
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_addresses_over_a_restart() {
    let folder = folder_with_web();
    let mut running = Running::start(folder.path());
    let web = running.service().await.unwrap();
    running.assign(&web, "192.0.2.1").await.unwrap();
    assert_eq!(running.service().await.unwrap().ingress, ["192.0.2.1"]);
    // The decision was made on a version that is no longer current.
    let stale = running.assign(&web, "192.0.2.2").await;
    assert_eq!(stale, Err(WriteError::Conflict));
    running.stop().await;

    let mut running = Running::start(folder.path());
    assert_eq!(running.service().await.unwrap().ingress, ["192.0.2.1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn follows_changes_and_ignores_invalid_ones() {
    let folder = folder_with_web();
    let path = folder.path().join("web.yaml");
    let mut running = Running::start(folder.path());
    let web = running.service().await.unwrap();
    running.assign(&web, "192.0.2.1").await.unwrap();
    running.service().await;
    for unfinished in ["kind: [", ""] {
        fs::write(&path, unfinished).unwrap();
        tokio::time::sleep(SETTLE * 4).await;
    }
    fs::write(&path, WEB.replace("}\n", ", loadBalancerIP: 192.0.2.1}\n")).unwrap();
    let web = running.service().await.unwrap();
    assert_eq!(
        (&*web.load_balancer_ip, &web.ingress[..]),
        ("192.0.2.1", &["192.0.2.1".to_owned()][..])
    );
    fs::remove_file(&path).unwrap();
    assert_eq!(running.service().await, None);
}

#[test]
fn state_file_does_not_follow_symbolic_links() {
    let folder = tempfile::tempdir().unwrap();
    let victim = folder.path().join("victim");
    fs::write(&victim, "{}").unwrap();
    let state = folder.path().join(STATE_FILE);
    symlink(&victim, &state).unwrap();
    assert!(read_state(&state).is_err());
    let addresses = Addresses::from([("default/web".to_owned(), vec!["192.0.2.1".to_owned()])]);
    write_state(&state, &addresses).unwrap();
    assert_eq!(fs::read_to_string(&victim).unwrap(), "{}");
    assert_eq!(read_state(&state).unwrap(), addresses);
}
