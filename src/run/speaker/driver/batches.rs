//! Groups the changes of the cluster, so that the speaker decides from the newest state that has arrived.
//!
//! A watch that has been interrupted or stalled delivers all missed events in one burst. A speaker that acted on each of them would
//! announce an IP for a moment because a pod was on its node a while ago, and would draw the clients away from the IP's owner.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::view::ObjectKey;
use futures::stream::{self, Stream, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::cluster::Change;

/// A burst has ended when no change has arrived for this long. Each change is delayed by this time.
const QUIET: Duration = Duration::from_millis(2);

/// The longest delay of a change while others keep arriving.
const MAX_DELAY: Duration = Duration::from_millis(100);

/// Limits the memory of a burst, such as a list. A Service takes about 0.5 KiB.
const MAX_BURST: usize = 1024;

/// Changes that are applied before other work.
const BATCH: usize = 256;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Object {
    Service(ObjectKey),
    Endpoints(ObjectKey),
    Node(Arc<str>),
}

/// The object whose whole state a change replaces.
fn object_of(change: &Change) -> Option<Object> {
    Some(match change {
        Change::Service(service) => Object::Service(service.key.clone()),
        Change::ServiceDeleted(key) => Object::Service(key.clone()),
        Change::Endpoints(endpoints) => Object::Endpoints(endpoints.service.clone()),
        Change::EndpointsDeleted(key) => Object::Endpoints(key.clone()),
        Change::Node(node) => Object::Node(node.name.clone()),
        Change::NodeDeleted(name) => Object::Node(name.clone()),
        _ => return None,
    })
}

/// Removes each change that a later one replaces. What precedes a [`Change::Synced`] stays, because a list has to be complete by then.
fn keep_newest(changes: &mut Vec<Change>) {
    let mut replaced = BTreeSet::new();
    changes.reverse();
    changes.retain(|change| {
        if matches!(change, Change::Synced(_)) {
            replaced.clear();
        }
        object_of(change).is_none_or(|object| replaced.insert(object))
    });
    changes.reverse();
}

/// Returns `None` if no more changes can follow.
async fn next_burst(changes: &mut mpsc::Receiver<Change>) -> Option<Vec<Change>> {
    let mut burst = vec![changes.recv().await?];
    let end = Instant::now() + MAX_DELAY;
    while burst.len() < MAX_BURST && Instant::now() < end {
        let room = MAX_BURST - burst.len();
        let received = timeout(QUIET, changes.recv_many(&mut burst, room)).await;
        if !received.is_ok_and(|count| count > 0) {
            break;
        }
        if burst.len() == MAX_BURST {
            keep_newest(&mut burst);
        }
    }
    keep_newest(&mut burst);
    Some(burst)
}

/// The stream ends when no more changes can follow.
pub(super) fn batches(changes: mpsc::Receiver<Change>) -> impl Stream<Item = Vec<Change>> + Send {
    stream::unfold(changes, |mut changes| async move {
        let burst = next_burst(&mut changes).await?;
        Some((burst, changes))
    })
    .flat_map(|burst| stream::iter(burst).chunks(BATCH))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use ferrolb_core::view::Endpoints;

    use super::*;
    use crate::cluster::Kind;

    fn endpoints(name: &str) -> Change {
        Change::Endpoints(Endpoints {
            service: ObjectKey::new("shop", name),
            ..Endpoints::default()
        })
    }

    fn no_endpoints(name: &str) -> Change {
        Change::EndpointsDeleted(ObjectKey::new("shop", name))
    }

    /// The batches of changes that are sent at this interval.
    async fn batches_of(changes: Vec<Change>, interval: Duration) -> Vec<Vec<Change>> {
        let (sender, received) = mpsc::channel(16);
        tokio::spawn(async move {
            for change in changes {
                sender.send(change).await.unwrap();
                if !interval.is_zero() {
                    tokio::time::sleep(interval).await;
                }
            }
        });
        pin!(batches(received)).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn burst_has_only_the_newest_state_of_each_object() {
        let service = Change::ServiceDeleted(ObjectKey::new("shop", "a"));
        let newest = vec![service, endpoints("b"), no_endpoints("a")];
        for (outdated, interval) in [(1, QUIET / 2), (3 * MAX_BURST, Duration::ZERO)] {
            let changes = [vec![endpoints("a"); outdated], newest.clone()].concat();
            assert_eq!(batches_of(changes, interval).await, [&newest[..]]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn list_is_complete_when_it_is_reported_as_synced() {
        let synced = Change::Synced(Kind::Endpoints);
        let changes = vec![endpoints("a"), synced, endpoints("a")];
        let batches = batches_of(changes.clone(), Duration::ZERO).await;
        assert_eq!(batches, [changes]);
    }

    #[tokio::test(start_paused = true)]
    async fn endless_changes_are_delivered_in_bounded_batches() {
        let slow = batches_of(vec![endpoints("a"); 1000], QUIET / 2).await;
        assert!(slow.len() >= 9, "{}", slow.len());

        let names = (0..3 * MAX_BURST).map(|number| endpoints(&number.to_string()));
        let list: Vec<Change> = names.collect();
        let batches = batches_of(list.clone(), Duration::ZERO).await;
        assert!(batches.iter().all(|batch| batch.len() <= BATCH));
        assert_eq!(batches.concat(), list);
    }
}
