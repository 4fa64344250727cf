use std::sync::Mutex;

use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;

/// What the hosts reply, and what node-0 has reported.
#[derive(Default)]
struct Network {
    replies: BTreeSet<(IpAddr, bool)>,
    probed: Vec<(IpAddr, Probe)>,
    reported: BTreeSet<Arc<str>>,
}

struct Test {
    network: Arc<Mutex<Network>>,
    members: watch::Sender<Hosts>,
    is_on: watch::Sender<bool>,
    without_ping: watch::Receiver<BTreeSet<Name>>,
    task: JoinHandle<()>,
}

fn address(node: u8) -> IpAddr {
    [192, 0, 2, node].into()
}

impl Test {
    /// With node-1 and node-2, whose speakers run.
    async fn new(replies: &[Probe]) -> Self {
        let network = Arc::new(Mutex::new(Network::default()));
        let (probed, reports) = (network.clone(), network.clone());
        let probe: LivenessFn = Arc::new(move |address, kind| {
            let network = probed.clone();
            Box::pin(async move {
                sleep(Duration::from_millis(1)).await;
                let replies = {
                    let mut network = network.lock().unwrap();
                    network.probed.push((address, kind));
                    let key = (address, kind == Probe::Ping);
                    network.replies.contains(&key)
                };
                if !replies {
                    std::future::pending().await
                }
            })
        });
        let report = move |dead| reports.lock().unwrap().reported = dead;
        let (members, known) = watch::channel(Hosts::new());
        let (is_on, on) = watch::channel(true);
        let (sender, without_ping) = watch::channel(BTreeSet::new());
        let task = tokio::spawn(monitor("node-0".into(), known, on, probe, report, sender));
        let test = Self {
            network,
            members,
            is_on,
            without_ping,
            task,
        };
        for node in 1..=2 {
            test.set_state(node, State::Alive);
            for kind in replies {
                test.set_reply(node, *kind, true);
            }
        }
        sleep(Duration::from_secs(30)).await;
        test
    }

    fn set_state(&self, node: u8, state: State) {
        self.members.send_modify(|members| {
            members.insert(format!("node-{node}").into(), (address(node), state));
        });
    }

    fn set_reply(&self, node: u8, kind: Probe, replies: bool) {
        let all = &mut self.network.lock().unwrap().replies;
        let key = (address(node), kind == Probe::Ping);
        if replies {
            all.insert(key);
        } else {
            all.remove(&key);
        }
    }

    async fn after(&self, millis: u64) -> Vec<String> {
        sleep(Duration::from_millis(millis)).await;
        assert!(!self.task.is_finished());
        let reported = &self.network.lock().unwrap().reported;
        reported.iter().map(|node| node.to_string()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn reports_dead_host_until_it_answers() {
    let test = Test::new(&[Probe::Ping]).await;
    test.set_reply(1, Probe::Ping, false);
    // Its speaker may still be alive, and the replies are lost.
    assert!(test.after(60_000).await.is_empty());
    test.set_reply(1, Probe::Ping, true);
    sleep(Duration::from_secs(20)).await;

    test.set_reply(1, Probe::Ping, false);
    test.set_state(1, State::Dead);
    assert_eq!(test.after(170).await, ["node-1"]);
    assert_eq!(test.after(20_000).await, ["node-1"]);
    test.set_reply(1, Probe::Ping, true);
    assert!(test.after(600).await.is_empty());
    test.set_reply(1, Probe::Ping, false);
    assert_eq!(test.after(700).await, ["node-1"]);
    test.set_state(1, State::Alive);
    assert!(test.after(1).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn host_lives_without_its_speaker() {
    let test = Test::new(&[Probe::Ping]).await;
    test.set_state(1, State::Dead);
    assert!(test.after(10_000).await.is_empty());
    // The kubelet would log each connection.
    let probed = |kind| {
        let network = test.network.lock().unwrap();
        network.probed.iter().any(|(_, probed)| *probed == kind)
    };
    assert!(probed(Probe::Ping) && !probed(Probe::Connect));
    test.set_reply(1, Probe::Ping, false);
    assert_eq!(test.after(700).await, ["node-1"]);
    assert!(probed(Probe::Connect));
}

#[tokio::test(start_paused = true)]
async fn silence_counts_only_after_an_answer() {
    let test = Test::new(&[]).await;
    test.set_state(1, State::Dead);
    assert!(test.after(10_000).await.is_empty());

    // Only the kubelet replies.
    let test = Test::new(&[Probe::Ping, Probe::Connect]).await;
    test.set_reply(1, Probe::Ping, false);
    test.set_state(1, State::Dead);
    assert!(test.after(10_000).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn speaker_that_left_is_not_reported() {
    let test = Test::new(&[Probe::Ping]).await;
    test.set_reply(1, Probe::Ping, false);
    test.set_state(1, State::Left);
    assert!(test.after(10_000).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn asks_nothing_while_it_is_off() {
    let test = Test::new(&[Probe::Ping]).await;
    test.is_on.send_replace(false);
    sleep(Duration::from_secs(1)).await;
    let probed = test.network.lock().unwrap().probed.len();
    assert!(probed > 0);
    test.set_reply(1, Probe::Ping, false);
    test.set_state(1, State::Dead);
    assert!(test.after(60_000).await.is_empty());
    assert_eq!(test.network.lock().unwrap().probed.len(), probed);
}

#[tokio::test(start_paused = true)]
async fn names_a_live_node_while_it_does_not_reply_to_ping() {
    let test = Test::new(&[Probe::Ping]).await;
    for (replies, expected) in [(false, &["node-1".into()][..]), (true, &[])] {
        test.set_reply(1, Probe::Ping, replies);
        sleep(Duration::from_secs(90)).await;
        assert!(test.without_ping.borrow().iter().eq(expected));
    }
}
