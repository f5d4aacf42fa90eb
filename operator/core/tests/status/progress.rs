//! Which figures keep an outage from being stalled.

use standby_api::StandbyClusterStatus;
use standby_core::{Micros, View};
use standby_operator_core::model::{Observation, WriteStall};
use standby_operator_core::tracker::Tracker;

use super::{moment, status_of};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

/// `Stalled` after five minutes, in which `advance` is called every 10 s.
fn stalled_after(mut observation: Observation, advance: impl Fn(&mut Observation)) -> String {
    let mut tracker = Tracker::default();
    let mut status = StandbyClusterStatus::default();
    for second in (0..300).step_by(10) {
        advance(&mut observation);
        status = status_of(&observation, &mut tracker, Some(&status), moment(second));
    }
    let stalled = &status.conditions[4];
    format!("{} {}", stalled.status, stalled.message)
}

#[test]
fn a_resync_is_advancing_only_while_its_bytes_are() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1))));
    observation.cluster.wanted.pop();
    observation.nodes.remove("db-3");
    observation.report_of(1).peers.pop();
    observation.report_of(1).peers[0].in_snapshot = true;
    // Heartbeats, a transfer, and one that has sent the volume of 1 GiB several times.
    for (bytes, expected) in [
        (5_000, "True writes wait"),
        (10 << 20, "False db-2 is resyncing from a snapshot: 290 MiB"),
        (200 << 20, "True writes wait"),
    ] {
        let stalled = stalled_after(observation.clone(), |observation| {
            observation.report_of(2).received_bytes += bytes;
        });
        assert!(stalled.starts_with(expected), "{stalled}");
    }
}

#[test]
fn writes_that_wait_for_no_known_reason_stall_the_cluster() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).stall = Some(WriteStall {
        waiting: Micros::from_millis(2_000),
        local_disk: false,
        nodes: Vec::new(),
    });
    let stalled = stalled_after(observation, |_| {});
    assert!(stalled.starts_with("True writes wait"), "{stalled}");
}
