use super::*;
use crate::report::Member;

/// Node 1 is the primary, and node 2 its standby.
fn member(node: u8, waiting_ms: u64, median_ms: u64) -> Report {
    Report {
        synchronous: node == 2,
        member: Some(Member {
            port: 2385,
            waiting_ms,
            median_ms,
        }),
        ..report(node, 5, node == 1)
    }
}

impl Fixture {
    fn bound() -> Self {
        let mut f = Self::healthy();
        f.serve_for(4_000, &[1, 2, 3]);
        assert_eq!(f.ports(), "1 2 3");
        f
    }

    /// Lets `ms` pass, during which these nodes are prompt.
    fn serve_for(&mut self, ms: u64, nodes: &[u8]) {
        for _ in 0..ms / 200 {
            self.pass(200);
            for &node in nodes {
                self.report(node, member(node, 0, 1));
            }
        }
    }

    /// The node of each port, or a dash.
    fn ports(&self) -> String {
        let node = |access| match self.cluster.destinations(access, self.now)[..] {
            [(node, _)] => node.ip.to_string().replace("10.0.0.", ""),
            _ => "-".to_owned(),
        };
        Access::members().map(node).collect::<Vec<_>>().join(" ")
    }

    fn member_reset(&self, node: u8) -> Option<Reason> {
        self.cluster
            .reset(address(node), Access::Member(0), self.now)
    }
}

#[test]
fn the_port_of_a_lost_node_goes_only_to_a_node_without_one() {
    let mut f = Fixture::bound();
    f.event(1, Event::Disconnected);
    f.resolve(&[1, 2, 3, 4, 12]);
    // The second address of node 2.
    f.report(12, member(2, 0, 1));
    assert_eq!(f.ports(), "- 2 3");
    f.serve_for(200, &[4]);
    assert_eq!(f.ports(), "4 2 3");
}

#[test]
fn a_returning_node_gets_its_own_port_and_is_paced_while_an_older_one_works() {
    let mut f = Fixture::bound();
    assert_eq!(f.cluster.paced_since(2), None);
    f.event(2, Event::Disconnected);
    f.event(3, Event::Disconnected);
    f.serve_for(200, &[1, 3]);
    assert_eq!(f.ports(), "1 - 3");
    assert_eq!(f.cluster.paced_since(2), Some(f.now));
    f.event(1, Event::Disconnected);
    assert_eq!(f.cluster.paced_since(2), None);
}

#[test]
fn followers_keep_their_clients_through_a_failover() {
    let mut f = Fixture::bound();
    f.pass(5_000);
    f.report(2, member(2, 5_000, 1));
    f.report(3, member(3, 5_000, 1));
    let promoted = Report {
        epoch: 6,
        primary: true,
        ..member(2, 0, 1)
    };
    f.report(2, promoted.clone());
    assert_eq!([1, 2, 3].map(|node| f.member_reset(node)), [None; 3]);
    for _ in 0..3 {
        f.pass(200);
        f.report(3, member(3, 0, 500));
        f.report(2, promoted.clone());
    }
    assert_eq!(f.ports(), "- 2 3");
    assert_eq!(f.member_reset(1), Some(Reason::Stalled));
}

#[test]
fn a_replica_that_waits_or_is_quiet_is_reset_but_the_standby_is_only_drained() {
    let mut f = Fixture::bound();
    f.report(2, member(2, 1_500, 1));
    f.report(3, member(3, u64::MAX, 1));
    assert_eq!(f.ports(), "1 - -");
    assert_eq!(f.cluster.lag(address(2), f.now), Some(Lag::Slow));
    assert_eq!(
        [2, 3].map(|node| f.member_reset(node)),
        [None, Some(Reason::Stalled)]
    );

    let mut f = Fixture::bound();
    f.serve_for(1_400, &[1, 2]);
    assert_eq!(f.member_reset(3), None);
    f.serve_for(200, &[1, 2]);
    assert_eq!(f.member_reset(3), Some(Reason::Stalled));
}

#[test]
fn a_slow_node_has_no_port_until_it_has_long_been_fast_or_is_the_last() {
    let mut f = Fixture::bound();
    f.report(3, member(3, 0, 100));
    assert_eq!(f.member_reset(3), None);
    f.serve_for(30_000, &[1, 2, 3]);
    assert_eq!(f.ports(), "1 2 -");
    f.serve_for(200, &[1, 2, 3]);
    assert_eq!(f.ports(), "1 2 3");

    f.report(3, member(3, 0, 100));
    f.event(1, Event::Disconnected);
    f.event(2, Event::Disconnected);
    assert_eq!(f.ports(), "- - 3");
}

#[test]
fn nodes_that_are_all_slow_keep_their_ports() {
    let mut f = Fixture::bound();
    for (node, median_ms) in [(1, 100), (2, 300), (3, 300)] {
        f.report(node, member(node, 0, median_ms));
    }
    assert_eq!(f.ports(), "1 2 3");
}

#[test]
fn a_pause_of_the_relay_resets_nothing() {
    let mut f = Fixture::bound();
    f.pass(5_000);
    f.report(1, member(1, 0, 1));
    assert_eq!(f.member_reset(3), None);
    assert_eq!(f.ports(), "1 2 3");
}

#[test]
fn the_standby_is_the_reference_while_the_primary_is_out_of_reach() {
    let mut f = Fixture::bound();
    f.event(1, Event::Disconnected);
    f.serve_for(1_600, &[2]);
    assert_eq!(f.member_reset(3), Some(Reason::Stalled));
    assert_eq!(f.ports(), "- 2 -");
}

#[test]
fn a_working_node_keeps_its_clients_while_a_crowd_reconnects() {
    for (follows, waiting_ms, ports) in [
        (true, 0, "1 2 3"),
        (true, 5_000, "1 2 3"),
        (true, 10_000, "1 2 -"),
        (false, 1_500, "1 2 -"),
    ] {
        let mut f = Fixture::bound();
        f.report(
            3,
            Report {
                crowded: true,
                follows,
                ..member(3, waiting_ms, 900)
            },
        );
        assert_eq!(f.ports(), ports);
    }
}
