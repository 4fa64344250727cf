use std::sync::Mutex;

use tokio::task::JoinHandle;

use super::*;

/// What the hosts answer, and what node-0 has reported.
#[derive(Default)]
struct Network {
    answers: BTreeSet<(IpAddr, bool)>,
    asked: Vec<(IpAddr, Question)>,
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
    async fn new(answers: &[Question]) -> Self {
        let network = Arc::new(Mutex::new(Network::default()));
        let (asked, reports) = (network.clone(), network.clone());
        let ask: AskFn = Arc::new(move |address, question| {
            let network = asked.clone();
            Box::pin(async move {
                sleep(Duration::from_millis(1)).await;
                let answers = {
                    let mut network = network.lock().unwrap();
                    network.asked.push((address, question));
                    let key = (address, question == Question::Ping);
                    network.answers.contains(&key)
                };
                if !answers {
                    std::future::pending().await
                }
            })
        });
        let report = move |dead| reports.lock().unwrap().reported = dead;
        let (members, known) = watch::channel(Hosts::new());
        let (is_on, on) = watch::channel(true);
        let (sender, without_ping) = watch::channel(BTreeSet::new());
        let task = tokio::spawn(monitor("node-0".into(), known, on, ask, report, sender));
        let test = Self {
            network,
            members,
            is_on,
            without_ping,
            task,
        };
        for node in 1..=2 {
            test.set_state(node, State::Alive);
            for question in answers {
                test.set_answer(node, *question, true);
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

    fn set_answer(&self, node: u8, question: Question, answers: bool) {
        let all = &mut self.network.lock().unwrap().answers;
        let key = (address(node), question == Question::Ping);
        if answers {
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
    let test = Test::new(&[Question::Ping]).await;
    test.set_answer(1, Question::Ping, false);
    // Its speaker may still be alive, and the answers are lost.
    assert!(test.after(60_000).await.is_empty());
    test.set_answer(1, Question::Ping, true);
    sleep(Duration::from_secs(20)).await;

    test.set_answer(1, Question::Ping, false);
    test.set_state(1, State::Dead);
    assert_eq!(test.after(170).await, ["node-1"]);
    assert_eq!(test.after(20_000).await, ["node-1"]);
    test.set_answer(1, Question::Ping, true);
    assert!(test.after(600).await.is_empty());
    test.set_answer(1, Question::Ping, false);
    assert_eq!(test.after(700).await, ["node-1"]);
    test.set_state(1, State::Alive);
    assert!(test.after(1).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn host_lives_without_its_speaker() {
    let test = Test::new(&[Question::Ping]).await;
    test.set_state(1, State::Dead);
    assert!(test.after(10_000).await.is_empty());
    // The kubelet would log each connection.
    let asked = |question| {
        let network = test.network.lock().unwrap();
        network.asked.iter().any(|(_, asked)| *asked == question)
    };
    assert!(asked(Question::Ping) && !asked(Question::Connect));
    test.set_answer(1, Question::Ping, false);
    assert_eq!(test.after(700).await, ["node-1"]);
    assert!(asked(Question::Connect));
}

#[tokio::test(start_paused = true)]
async fn silence_counts_only_after_an_answer() {
    let test = Test::new(&[]).await;
    test.set_state(1, State::Dead);
    assert!(test.after(10_000).await.is_empty());

    // Only the kubelet answers.
    let test = Test::new(&[Question::Ping, Question::Connect]).await;
    test.set_answer(1, Question::Ping, false);
    test.set_state(1, State::Dead);
    assert!(test.after(10_000).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn speaker_that_left_is_not_reported() {
    let test = Test::new(&[Question::Ping]).await;
    test.set_answer(1, Question::Ping, false);
    test.set_state(1, State::Left);
    assert!(test.after(10_000).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn asks_nothing_while_it_is_off() {
    let test = Test::new(&[Question::Ping]).await;
    test.is_on.send_replace(false);
    sleep(Duration::from_secs(1)).await;
    let asked = test.network.lock().unwrap().asked.len();
    assert!(asked > 0);
    test.set_answer(1, Question::Ping, false);
    test.set_state(1, State::Dead);
    assert!(test.after(60_000).await.is_empty());
    assert_eq!(test.network.lock().unwrap().asked.len(), asked);
}

#[tokio::test(start_paused = true)]
async fn names_a_live_node_while_it_does_not_reply_to_ping() {
    let test = Test::new(&[Question::Ping]).await;
    for (replies, expected) in [(false, &["node-1".into()][..]), (true, &[])] {
        test.set_answer(1, Question::Ping, replies);
        sleep(Duration::from_secs(90)).await;
        assert!(test.without_ping.borrow().iter().eq(expected));
    }
}
