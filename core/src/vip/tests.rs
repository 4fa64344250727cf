use super::*;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));

/// Nodes `0` to `2` that see each other at once.
struct Nodes {
    now: Instant,
    nodes: Vec<Election>,
    is_up: Vec<bool>,
}

impl Nodes {
    fn new() -> Self {
        let election = |node: usize| Election::new(ADDRESS, node.to_string().into());
        #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
        let now = Instant::now();
        let mut nodes = Self {
            now,
            nodes: (0..3).map(election).collect(),
            is_up: vec![true; 3],
        };
        nodes.exchange();
        nodes
    }

    /// All API servers are ready.
    fn settled() -> Self {
        let mut nodes = Self::new();
        (0..3).for_each(|node| nodes.check(node, Check::Ready));
        assert_eq!(nodes.owners(), [0]);
        nodes
    }

    /// Until nothing changes.
    fn exchange(&mut self) {
        loop {
            let up = |node: &usize| self.is_up[*node];
            let all = (0..3).filter(up);
            let all = all.map(|node| (node.to_string().into(), self.nodes[node].metadata()));
            let all = Status::Members(all.collect());
            let before = self.owners();
            for node in (0..3).filter(|node| self.is_up[*node]) {
                self.nodes[node].set_members(self.now, &all);
            }
            if self.owners() == before {
                return;
            }
        }
    }

    fn check(&mut self, node: usize, check: Check) {
        self.nodes[node].set_check(self.now, check);
        self.exchange();
    }

    fn fail(&mut self, node: usize) {
        (0..2).for_each(|_| self.check(node, Check::NotReady));
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += Duration::from_millis(100);
            for node in &mut self.nodes {
                if node.next_deadline().is_some_and(|at| at <= self.now) {
                    node.tick(self.now);
                }
            }
            self.exchange();
        }
    }

    fn owners(&self) -> Vec<usize> {
        let is_owner = |node: &usize| self.is_up[*node] && self.nodes[*node].is_owner();
        (0..3).filter(is_owner).collect()
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn first_ready_node_takes_address() {
    let mut nodes = Nodes::new();
    nodes.run_for(SECOND);
    assert!(nodes.owners().is_empty());
    nodes.check(2, Check::Ready);
    assert_eq!(nodes.owners(), [2]);
    nodes.check(0, Check::Ready);
    nodes.run_for(60 * SECOND);
    assert_eq!(nodes.owners(), [2], "the owner stays");
}

#[test]
fn address_moves_when_api_server_is_not_ready() {
    let mut nodes = Nodes::settled();
    nodes.check(0, Check::NotReady);
    assert_eq!(nodes.owners(), [0], "one check can fail");
    nodes.check(0, Check::Ready);
    nodes.check(0, Check::NotReady);
    assert_eq!(nodes.owners(), [0]);
    nodes.check(0, Check::NotReady);
    assert_eq!(nodes.owners(), [1]);
    nodes.check(0, Check::Ready);
    assert_eq!(nodes.owners(), [1]);
}

#[test]
fn address_moves_at_once_when_api_server_or_node_stops() {
    let mut nodes = Nodes::settled();
    for (stopped, owner) in [(0, 1), (1, 0), (0, 1), (1, 0)] {
        nodes.check(stopped, Check::Stopped);
        assert_eq!(nodes.owners(), [owner]);
        nodes.check(stopped, Check::Ready);
    }
    nodes.is_up[0] = false;
    nodes.exchange();
    assert_eq!(nodes.owners(), [1]);
}

#[test]
fn moves_away_from_running_api_servers_wait() {
    let mut nodes = Nodes::settled();
    let mut moves = 0;
    // All disks are slow.
    for _ in 0..300 {
        let owner = nodes.owners()[0];
        nodes.fail(owner);
        nodes.run_for(SECOND);
        nodes.check(owner, Check::Ready);
        moves += usize::from(nodes.owners() != [owner]);
    }
    assert!((3..=6).contains(&moves), "{moves} moves in 5 minutes");
    let owner = nodes.owners()[0];
    nodes.check(owner, Check::Stopped);
    assert_ne!(nodes.owners(), [owner], "not away from a stopped one");
    assert_eq!(nodes.owners().len(), 1);
}

#[test]
fn owner_stays_while_etcd_elects_leader() {
    let mut nodes = Nodes::settled();
    (0..3).for_each(|node| nodes.fail(node));
    // The address moved to the node that failed last.
    let owners = nodes.owners();
    assert_eq!(owners.len(), 1);
    nodes.run_for(4 * SECOND);
    assert_eq!(nodes.owners(), owners);
    nodes.run_for(SECOND);
    assert!(nodes.owners().is_empty(), "{:?}", nodes.owners());
    nodes.check(1, Check::Ready);
    assert_eq!(nodes.owners(), [1]);
}

#[test]
fn next_candidate_takes_address_if_first_does_not() {
    let mut nodes = Nodes::settled();
    nodes.check(0, Check::Stopped);
    assert_eq!(nodes.owners(), [1]);
    // The others still receive that node 1 is ready, but it does nothing.
    nodes.nodes[1].state = State::Standby;
    nodes.nodes[1].others = None;
    nodes.now += SECOND / 2;
    let status = Status::Members(
        [
            (1, nodes.nodes[1].metadata()),
            (2, nodes.nodes[2].metadata()),
        ]
        .map(|(node, metadata)| (node.to_string().into(), metadata))
        .into(),
    );
    nodes.nodes[2].set_members(nodes.now, &status);
    assert!(!nodes.nodes[2].is_owner());
    nodes.nodes[2].tick(nodes.now + SECOND);
    assert!(nodes.nodes[2].is_owner());
}

#[test]
fn node_that_was_cut_off_looks_for_owner_first() {
    let mut nodes = Nodes::settled();
    let lonely = &mut nodes.nodes[2];
    (0..2).for_each(|_| lonely.set_check(nodes.now, Check::NotReady));
    lonely.set_members(nodes.now, &Status::Isolated);
    lonely.set_check(nodes.now + 10 * SECOND, Check::Ready);
    assert!(!lonely.is_owner());
    let deadline = lonely.next_deadline().unwrap();
    assert!(deadline <= nodes.now + 13 * SECOND);
    lonely.tick(deadline);
    assert!(lonely.is_owner());
}

#[test]
fn ready_nodes_that_never_saw_each_other_all_answer() {
    let mut nodes = Nodes::new();
    for node in &mut nodes.nodes {
        node.set_members(nodes.now, &Status::Isolated);
        node.set_check(nodes.now, Check::Ready);
        assert!(node.is_owner());
    }
}

/// After a failed join, memberlist is isolated exactly while it knows of another node.
#[test]
fn node_that_never_joined_another_keeps_the_vip_while_that_one_comes_and_goes() {
    let mut nodes = Nodes::new();
    let node = &mut nodes.nodes[0];
    node.set_members(nodes.now, &Status::Isolated);
    node.set_check(nodes.now, Check::Ready);
    let alone = Status::Members([("0".into(), node.metadata())].into());
    for (step, status) in (1..).zip([&alone, &Status::Isolated, &alone]) {
        node.set_members(nodes.now + step * 10 * SECOND, status);
        assert!(node.is_owner(), "{status:?}");
    }
}

#[test]
fn owner_that_returns_at_once_keeps_address() {
    for (pause, owner) in [(SECOND / 5, 0), (SECOND, 1)] {
        let mut nodes = Nodes::settled();
        let all = |nodes: &Nodes, visible: &[usize]| {
            let node = |node: &usize| (node.to_string().into(), nodes.nodes[*node].metadata());
            Status::Members(visible.iter().map(node).collect())
        };
        let without = all(&nodes, &[1, 2]);
        nodes.nodes[1].set_members(nodes.now, &without);
        assert!(nodes.nodes[1].is_owner(), "clients do not wait");
        assert!(
            !nodes.nodes[1].is_confirmed_owner(),
            "no connection is reset yet"
        );
        let now = nodes.now + pause;
        nodes.nodes[1].tick(now);
        nodes.now = now;
        nodes.exchange();
        assert_eq!(nodes.owners(), [owner]);
    }
}

#[test]
fn node_that_cannot_tell_its_readiness_ranks_between_the_others() {
    let mut nodes = Nodes::new();
    (0..3).for_each(|node| nodes.check(node, Check::Unknown));
    assert_eq!(nodes.owners(), [0], "the cluster gets its VIP");
    nodes.check(2, Check::Ready);
    assert_eq!(nodes.owners(), [2]);
    nodes.run_for(60 * SECOND);
    assert_eq!(nodes.owners(), [2]);
    nodes.fail(2);
    assert_eq!(nodes.owners(), [0]);
}

#[test]
fn stopped_api_servers_do_not_lengthen_the_backoff() {
    let mut nodes = Nodes::settled();
    for stopped in [0, 1, 0, 1] {
        nodes.check(stopped, Check::Stopped);
        nodes.check(stopped, Check::Ready);
    }
    nodes.fail(0);
    assert_eq!(nodes.owners(), [1]);
}
