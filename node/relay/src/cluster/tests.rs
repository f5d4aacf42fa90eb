use std::time::Duration;

use super::*;

mod detour;
mod member_ports;
mod readers;

fn address(node: u8) -> NodeAddress {
    NodeAddress {
        ip: [10, 0, 0, node].into(),
        client_port: 2379,
        probe_port: 2382,
    }
}

fn report(node: u8, epoch: u64, primary: bool) -> Report {
    Report {
        cluster: "ours".to_owned(),
        run: format!("run-{node}"),
        epoch,
        primary,
        ..Report::default()
    }
}

fn foreign_primary() -> Report {
    Report {
        cluster: "theirs".to_owned(),
        ..report(99, 1_000, true)
    }
}

fn naming(mut report: Report, peers: &[u8]) -> Report {
    report.nodes = peers.iter().map(|peer| address(*peer).ip).collect();
    report
}

struct Fixture {
    cluster: Cluster,
    now: Instant,
}

impl Fixture {
    /// DNS lists nodes 1 to 3, and none has answered.
    fn resolved(id: Option<&str>) -> Self {
        let mut fixture = Self {
            cluster: Cluster::new(id.map(str::to_owned)),
            now: Instant::now(),
        };
        fixture.resolve(&[1, 2, 3]);
        fixture
    }

    /// Node 1 is the primary of epoch 5.
    fn healthy() -> Self {
        let mut fixture = Self::resolved(None);
        for node in 1..=3 {
            fixture.role(node, 5, node == 1);
        }
        assert_eq!(fixture.cluster.primary(), Some(address(1)));
        fixture
    }

    fn resolve(&mut self, nodes: &[u8]) {
        let addresses: Vec<_> = nodes.iter().copied().map(address).collect();
        self.cluster.resolved(0, &addresses, self.now);
    }

    fn event(&mut self, node: u8, event: Event) {
        self.cluster.record(address(node), event, self.now);
    }

    fn report(&mut self, node: u8, report: Report) {
        self.event(node, Event::Reported(report));
    }

    fn role(&mut self, node: u8, epoch: u64, primary: bool) {
        self.report(node, report(node, epoch, primary));
    }

    fn pass(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
    }

    fn reset(&self, node: u8) -> Option<Reason> {
        self.cluster
            .reset(address(node), Access::ReadWrite, self.now)
    }

    fn follows(&self, node: u8) -> bool {
        self.cluster
            .addresses()
            .any(|followed| followed == address(node))
    }
}

#[test]
fn a_silent_host_loses_its_connections_after_a_second() {
    let mut f = Fixture::healthy();
    assert!(!f.cluster.is_quiet(address(1), f.now));
    f.pass(999);
    assert!(f.cluster.is_quiet(address(1), f.now));
    f.event(1, Event::HostUnreachable);
    assert_eq!(f.reset(1), None);
    f.pass(1);
    f.event(1, Event::HostUnreachable);
    assert_eq!(f.reset(1), Some(Reason::Silent));
    assert_eq!(f.cluster.primary(), None);
    assert_eq!(f.cluster.reachable(), 2);

    f.role(1, 5, true);
    assert_eq!((f.reset(1), f.cluster.primary()), (None, Some(address(1))));
}

#[test]
fn time_alone_resets_nothing() {
    let mut f = Fixture::healthy();
    f.pass(3_600_000);
    f.event(1, Event::Disconnected);
    assert_eq!((f.reset(1), f.cluster.primary()), (None, None));
}

#[test]
fn a_stopped_primary_keeps_its_connections_until_it_has_a_successor() {
    let mut f = Fixture::healthy();
    for _ in 0..100 {
        f.pass(500);
        f.event(1, Event::HostUnreachable);
        f.event(1, Event::HostAnswered);
        assert_eq!(f.reset(1), None);
    }
    f.role(2, 6, true);
    assert_eq!(f.reset(1), Some(Reason::Replaced));
    assert_eq!((f.reset(2), f.cluster.primary()), (None, Some(address(2))));
}

#[test]
fn a_partitioned_primary_that_still_answers_loses_its_clients_for_good() {
    let mut f = Fixture::healthy();
    f.role(2, 6, true);
    assert_eq!((f.reset(1), f.cluster.primary()), (None, Some(address(2))));
    f.pass(500);
    f.role(1, 5, true);
    assert_eq!(f.reset(1), Some(Reason::Replaced));
    f.event(2, Event::Disconnected);
    assert_eq!(f.cluster.primary(), None);
}

#[test]
fn a_switchover_resets_nothing_in_any_order_of_reports() {
    for step_down_first in [true, false] {
        let mut f = Fixture::healthy();
        if step_down_first {
            f.role(1, 5, false);
            assert_eq!((f.reset(1), f.cluster.primary()), (None, None));
        }
        f.role(2, 6, true);
        for epoch in [5, 6, 6, 6, 6] {
            f.pass(400);
            assert_eq!((f.reset(1), f.cluster.primary()), (None, Some(address(2))));
            f.role(1, epoch, false);
        }
        // It stops before it has closed its connections.
        f.pass(800);
        assert_eq!(f.reset(1), Some(Reason::Replaced));
    }
}

#[test]
fn a_new_epoch_with_the_same_primary_resets_nothing() {
    let mut f = Fixture::healthy();
    f.role(3, 6, false);
    f.pass(5_000);
    assert_eq!((f.reset(1), f.cluster.primary()), (None, None));
    f.role(1, 6, true);
    assert_eq!(f.cluster.primary(), Some(address(1)));
}

#[test]
fn a_node_with_two_addresses_is_not_its_own_successor() {
    let mut f = Fixture::healthy();
    f.resolve(&[1, 2, 3, 11]);
    f.report(11, report(1, 6, true));
    f.pass(5_000);
    assert_eq!((f.reset(1), f.cluster.primary()), (None, Some(address(11))));
}

#[test]
fn a_peer_is_followed_before_dns_lists_it() {
    let mut f = Fixture::healthy();
    f.report(1, naming(report(1, 5, true), &[1, 3, 4]));
    f.resolve(&[1, 2, 3]);
    f.role(4, 6, true);
    assert_eq!(f.cluster.primary(), Some(address(4)));
}

#[test]
fn an_address_expires_unless_dns_or_a_listed_node_names_it() {
    let mut f = Fixture::healthy();
    f.resolve(&[1, 2]);
    f.pass(59_000);
    f.report(3, naming(report(3, 5, false), &[3, 7]));
    f.resolve(&[1, 2]);
    assert!(f.follows(3) && !f.follows(7));
    f.pass(1_000);
    f.resolve(&[1, 2]);
    assert!(!f.follows(3));
    assert_eq!(f.reset(3), Some(Reason::Removed));
    f.role(3, 9, true);
    assert_eq!(f.cluster.primary(), Some(address(1)));
}

#[test]
fn a_failover_needs_no_dns() {
    let mut f = Fixture::healthy();
    f.pass(3_600_000);
    f.role(2, 6, true);
    assert_eq!(f.cluster.primary(), Some(address(2)));
}

#[test]
fn one_seeds_answer_keeps_the_addresses_of_another() {
    let mut f = Fixture::healthy();
    f.pass(3_600_000);
    f.cluster.resolved(1, &[address(4)], f.now);
    assert_eq!(f.cluster.addresses().count(), 4);
}

#[test]
fn the_number_of_addresses_is_bounded() {
    let mut f = Fixture::healthy();
    let many: Vec<u8> = (1..=255).collect();
    f.report(1, naming(report(1, 5, true), &many));
    f.resolve(&many);
    assert_eq!(f.cluster.addresses().count(), NODES_MAX);
}

#[test]
fn another_clusters_node_at_a_reused_address_gets_no_clients() {
    let mut f = Fixture::healthy();
    f.report(3, naming(foreign_primary(), &[8]));
    assert!(!f.follows(8));
    assert_eq!(f.reset(3), Some(Reason::Removed));
    assert_eq!((f.reset(1), f.cluster.primary()), (None, Some(address(1))));
    // Not even while it is the only one that answers.
    f.event(1, Event::Disconnected);
    f.event(2, Event::Disconnected);
    assert_eq!(f.cluster.primary(), None);
}

#[test]
fn the_first_node_to_answer_does_not_decide_the_cluster() {
    let mut f = Fixture::resolved(None);
    f.report(3, foreign_primary());
    f.role(1, 5, true);
    assert_eq!(f.cluster.primary(), None);
    f.role(2, 5, false);
    assert_eq!(f.cluster.primary(), Some(address(1)));
}

#[test]
fn a_lone_survivor_decides_the_cluster_once_the_others_were_tried() {
    let mut f = Fixture::resolved(None);
    f.role(1, 5, true);
    f.event(2, Event::Disconnected);
    assert_eq!(f.cluster.primary(), None);
    f.event(3, Event::Disconnected);
    assert_eq!(f.cluster.primary(), Some(address(1)));
}

#[test]
fn a_recreated_cluster_is_followed_despite_its_lower_epoch() {
    let recreated = Report {
        epoch: 1,
        ..foreign_primary()
    };
    for (node, wait_ms) in [(4, 0), (1, 60_000)] {
        let mut f = Fixture::healthy();
        (1..=3).for_each(|node| f.event(node, Event::Disconnected));
        f.resolve(&[node]);
        f.report(node, recreated.clone());
        f.pass(wait_ms);
        f.report(node, recreated.clone());
        assert_eq!(f.cluster.primary(), Some(address(node)));
    }
}

#[test]
fn a_given_id_is_never_replaced() {
    let mut f = Fixture::resolved(Some("ours"));
    (1..=3).for_each(|node| f.report(node, foreign_primary()));
    assert_eq!(f.cluster.primary(), None);
    f.role(2, 5, true);
    assert_eq!(f.cluster.primary(), Some(address(2)));
}

#[test]
fn a_relay_is_isolated_before_its_first_node_and_after_a_long_outage() {
    let Fixture { mut cluster, now } = Fixture::resolved(Some("ours"));
    cluster.record(address(1), Event::Reported(foreign_primary()), now);
    assert!(cluster.isolation(now).is_some());

    // A follower suffices, so a failover changes nothing.
    let follower = || Event::Reported(report(2, 5, false));
    cluster.record(address(2), follower(), now);
    cluster.record(address(2), Event::Disconnected, now);
    assert_eq!(cluster.isolation(now + Duration::from_secs(29)), None);
    let later = now + ISOLATED_AFTER;
    assert!(cluster.isolation(later).is_some());
    cluster.record(address(2), follower(), later);
    assert_eq!(cluster.isolation(later), None);
}
