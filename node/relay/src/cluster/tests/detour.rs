use super::*;

const STANDBY: u8 = 2;
const REPLICA: u8 = 3;

fn follower(node: u8, epoch: u64) -> Report {
    Report {
        follows: true,
        candidate: true,
        synchronous: node == STANDBY,
        forwarding_port: Some(2384),
        ..report(node, epoch, false)
    }
}

impl Fixture {
    /// Lets `ms` pass, during which these nodes answer every ping. Node 1 is the primary.
    fn answer_for(&mut self, ms: u64, nodes: &[u8]) {
        for _ in 0..ms / 200 {
            self.pass(200);
            for &node in nodes {
                match node {
                    1 => self.role(1, 5, true),
                    _ => self.report(node, follower(node, 5)),
                }
            }
        }
    }

    fn writers_go_to(&self) -> Vec<String> {
        let destinations = self.cluster.destinations(Access::ReadWrite, self.now);
        destinations.iter().map(|(_, to)| to.to_string()).collect()
    }

    /// The primary has not answered for two seconds, but its followers have.
    fn cut_off() -> Self {
        let mut f = Self::healthy();
        f.answer_for(1_000, &[1, STANDBY, REPLICA]);
        f.answer_for(1_800, &[STANDBY, REPLICA]);
        f.event(1, Event::HostUnreachable);
        assert_eq!(f.writers_go_to(), [""; 0]);
        f.answer_for(200, &[STANDBY, REPLICA]);
        f
    }

    fn leaves(&self, node: u8) -> bool {
        self.cluster.should_leave_detour(address(node), self.now)
    }
}

#[test]
fn writers_go_through_the_replica_and_without_it_through_the_standby() {
    let mut f = Fixture::cut_off();
    assert_eq!(f.writers_go_to(), ["10.0.0.3:2384"]);
    assert_eq!((f.reset(REPLICA), f.leaves(REPLICA)), (None, false));

    f.report(REPLICA, report(REPLICA, 5, false));
    assert_eq!(f.writers_go_to(), ["10.0.0.2:2384"]);
    assert!(f.leaves(REPLICA));
}

#[test]
fn new_writers_return_at_once_and_connected_ones_after_ten_seconds() {
    let mut f = Fixture::cut_off();
    f.answer_for(9_000, &[1, STANDBY, REPLICA]);
    assert_eq!(f.writers_go_to(), ["10.0.0.1:2379"]);
    f.event(1, Event::Disconnected);
    f.answer_for(10_000, &[1, STANDBY, REPLICA]);
    assert!(!f.leaves(REPLICA), "the interruption starts the wait again");
    f.answer_for(200, &[1, STANDBY, REPLICA]);
    assert!(f.leaves(REPLICA));
}

#[test]
fn a_relay_that_starts_during_the_partition_finds_the_detour() {
    let mut f = Fixture::resolved(Some("ours"));
    f.answer_for(2_200, &[STANDBY, REPLICA]);
    assert_eq!(f.writers_go_to(), ["10.0.0.3:2384"]);
}

#[test]
fn a_slow_failover_causes_no_detour() {
    let mut f = Fixture::healthy();
    f.answer_for(3_000, &[1, STANDBY, REPLICA]);
    f.event(1, Event::Disconnected);
    f.role(STANDBY, 5, false);
    f.role(REPLICA, 5, false);
    f.pass(5_000);
    // The replica's report overtakes that of the new primary.
    f.report(REPLICA, follower(REPLICA, 6));
    assert!(!f.cluster.is_cut_off_from_primary(f.now));
}

#[test]
fn a_replica_of_another_site_has_no_primary_to_be_cut_off_from() {
    let mut f = Fixture::resolved(Some("ours"));
    for _ in 0..20 {
        f.pass(200);
        let mut subscriber = follower(REPLICA, 5);
        subscriber.candidate = false;
        f.report(REPLICA, subscriber);
    }
    assert!(!f.cluster.is_cut_off_from_primary(f.now));
}

#[test]
fn followers_that_cannot_forward_only_reveal_the_partition() {
    let mut f = Fixture::cut_off();
    for node in [STANDBY, REPLICA] {
        let mut zeo = follower(node, 5);
        zeo.forwarding_port = None;
        f.report(node, zeo);
    }
    assert!(f.cluster.is_cut_off_from_primary(f.now));
    assert_eq!(f.writers_go_to(), [""; 0]);
}
