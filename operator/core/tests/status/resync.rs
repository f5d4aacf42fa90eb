//! The status, Events and read endpoints while a node resyncs.

use standby_api::StandbyClusterStatus;
use standby_api::reasons::EventReason;
use standby_core::{Index, Micros};
use standby_operator_core::model::Observation;
use standby_operator_core::plan::plan;
use standby_operator_core::reconciler::{Round, read_targets};
use standby_operator_core::status::{differs, status};
use standby_operator_core::tracker::Tracker;

use super::{conditions, moment};
use crate::support::{ObservationExt, healthy_view, observed};

/// The primary has committed `commit` entries, and `db-3` has `applied` of them.
fn replica_at(applied: u64, commit: u64) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    for (serial, index) in [(1, commit), (2, commit), (3, applied)] {
        let report = observation.report_of(serial);
        (report.commit, report.applied) = (Index(index), Index(index));
        (report.last.index, report.durable) = (Index(index), Index(index));
    }
    let peers = &mut observation.report_of(1).peers;
    (peers[0].durable, peers[1].durable) = (Index(commit), Index(applied));
    observation
}

fn pass(
    observation: Observation,
    tracker: &mut Tracker,
    second: i64,
) -> (Round, StandbyClusterStatus) {
    let at = moment(second);
    tracker.observe(&observation, at.now);
    let plan = plan(&observation, tracker, at.now);
    let status = status(&observation, &plan, tracker, None, None, at);
    (Round { observation, plan }, status)
}

fn events(round: &Round) -> Vec<(EventReason, &str)> {
    let events = round.plan.events.iter();
    events
        .map(|event| (event.reason, event.message.as_str()))
        .collect()
}

fn serves_reads(round: &Round) -> bool {
    let targets = read_targets(round);
    targets
        .iter()
        .any(|target| target.pod == "db-3" && target.readable)
}

#[test]
fn new_node_is_not_ready_until_it_has_caught_up_with_ongoing_writes() {
    let mut tracker = Tracker::default();
    let (round, empty) = pass(replica_at(0, 50_000), &mut tracker, 0);
    assert_eq!(conditions(&empty)[0], "Ready=False NodesNotHealthy");
    assert_eq!(empty.nodes_ready.as_deref(), Some("2/3"));
    assert_eq!(events(&round), []);

    let (round, midway) = pass(replica_at(20_000, 51_000), &mut tracker, 2);
    let progress = "db-3 is resyncing from the log: 20000 of 51000 entries applied";
    assert_eq!(midway.phase.as_deref(), Some(progress));
    assert_eq!(midway.nodes[2].reason, progress.replace("db-3", "it"));
    assert_eq!(events(&round), [(EventReason::Resyncing, progress)]);
    assert!(round.plan.requeue_after <= Micros::from_millis(1_000));
    assert!(!serves_reads(&round));

    let (_, close) = pass(replica_at(50_000, 52_000), &mut tracker, 3);
    assert!(!close.nodes[2].healthy);

    let (round, done) = pass(replica_at(52_990, 53_000), &mut tracker, 4);
    assert_eq!(conditions(&done)[0], "Ready=True ClusterIsReady");
    assert!(differs(&close, &done), "the new lag is written at once");
    assert_eq!(done.nodes[2].lag, Some(10));
    let caught_up = (EventReason::CaughtUp, "db-3 has caught up after 4 s");
    assert_eq!(events(&round), [caught_up]);
    assert!(serves_reads(&round));
}

#[test]
fn lag_counts_as_a_resync_only_after_a_start() {
    let mut tracker = Tracker::default();
    pass(replica_at(10, 10), &mut tracker, 0);
    let (_, lagging) = pass(replica_at(10, 50_000), &mut tracker, 1);
    assert_eq!(conditions(&lagging)[0], "Ready=True ClusterIsReady");

    let mut restarted = replica_at(10, 50_000);
    restarted.report_of(3).run = "run-2".into();
    let (_, status) = pass(restarted, &mut tracker, 2);
    assert_eq!(conditions(&status)[0], "Ready=False NodesNotHealthy");
}

#[test]
fn snapshot_shows_the_bytes_received_since_it_began() {
    let mut tracker = Tracker::default();
    pass(replica_at(10, 10), &mut tracker, 0);
    let mut reason = |second, mib: u64| {
        let mut observation = replica_at(10, 50_000);
        observation.report_of(1).peers[1].in_snapshot = true;
        observation.report_of(3).received_bytes = mib << 20;
        pass(observation, &mut tracker, second).1.nodes[2]
            .reason
            .clone()
    };
    assert_eq!(reason(1, 100), "it is resyncing from a snapshot");
    assert_eq!(
        reason(2, 164),
        "it is resyncing from a snapshot: 64 MiB received"
    );
}
