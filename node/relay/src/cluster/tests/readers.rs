//! Where read-only clients go, and when they are reset.

use super::*;

impl Fixture {
    /// Node 1 is the primary, node 2 the synchronous standby, and nodes 3 and 4 are replicas.
    fn with_replicas() -> Self {
        let mut fixture = Self::healthy();
        fixture.resolve(&[1, 2, 3, 4]);
        fixture.report(1, readable(report(1, 5, true), false));
        for node in [3, 4] {
            fixture.report(node, readable(report(node, 5, false), true));
        }
        fixture
    }

    fn readable(&self) -> Vec<String> {
        let destinations = self.cluster.destinations(Access::ReadOnly, self.now);
        let addresses = destinations.iter().map(|(_, address)| address.to_string());
        addresses.collect()
    }

    fn reader_reset(&self, node: u8) -> Option<Reason> {
        self.cluster
            .reset(address(node), Access::ReadOnly, self.now)
    }
}

fn readable(report: Report, follows: bool) -> Report {
    Report {
        read_port: Some(8101),
        follows,
        ..report
    }
}

#[test]
fn readers_go_to_replicas_then_to_the_primary_and_then_to_a_stale_replica() {
    let mut fixture = Fixture::with_replicas();
    assert_eq!(fixture.readable(), ["10.0.0.3:8101", "10.0.0.4:8101"]);
    fixture.event(3, Event::Disconnected);
    assert_eq!(fixture.readable(), ["10.0.0.4:8101"]);
    fixture.report(4, readable(report(4, 5, false), false));
    assert_eq!(fixture.readable(), ["10.0.0.1:8101"]);
    fixture.event(1, Event::Disconnected);
    assert_eq!(fixture.readable(), ["10.0.0.4:8101"]);
}

#[test]
fn nodes_that_report_no_read_port_get_no_readers() {
    assert!(Fixture::healthy().readable().is_empty());
}

#[test]
fn a_replica_that_a_reader_refused_is_skipped_for_a_while() {
    let mut fixture = Fixture::with_replicas();
    fixture.event(3, Event::ReaderRefused);
    assert_eq!(fixture.readable(), ["10.0.0.4:8101"]);
    fixture.pass(2_000);
    fixture.event(4, Event::ReaderRefused);
    assert_eq!(fixture.readable(), ["10.0.0.1:8101"]);
    fixture.pass(3_000);
    assert_eq!(fixture.readable(), ["10.0.0.3:8101"]);
}

#[test]
fn only_silence_resets_readers() {
    let mut fixture = Fixture::with_replicas();
    fixture.report(3, readable(report(3, 6, true), false));
    fixture.pass(1_000);
    assert_eq!(fixture.reset(1), Some(Reason::Replaced));
    assert_eq!([1, 3, 4].map(|node| fixture.reader_reset(node)), [None; 3]);
    fixture.event(4, Event::HostUnreachable);
    assert_eq!(fixture.reader_reset(4), Some(Reason::Silent));
    assert_eq!(fixture.readable(), ["10.0.0.3:8101"]);
}
