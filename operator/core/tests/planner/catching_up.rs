//! Nodes that are far behind the primary, by entries or by bytes.

use standby_api::names;
use standby_api::reasons::{EventReason, Phase};
use standby_core::Micros;
use standby_operator_core::limits::{CAUGHT_UP_LAG_BYTES_MAX, POD_STUCK_MS};
use standby_operator_core::model::{Action, Observation, Peer};
use standby_operator_core::plan::plan;
use standby_operator_core::tracker::Tracker;

use super::{request_outcome, steady_plan};
use crate::support::{ObservationExt, TEMPLATE, deletes_pods, healthy_view, observed};

fn replica(observation: &mut Observation) -> &mut Peer {
    &mut observation.report_of(1).peers[1]
}

#[test]
fn few_large_entries_keep_a_replica_from_becoming_the_standby() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_SWITCHOVER, "db-3@2");
    replica(&mut observation).lag_bytes = CAUGHT_UP_LAG_BYTES_MAX;
    assert_eq!(steady_plan(&observation).phase, Phase::PreparingSwitchover);
    replica(&mut observation).lag_bytes = 1 << 30;
    let plan = steady_plan(&observation);
    assert_eq!(plan.phase, Phase::Healthy);
    assert!(
        request_outcome(&plan).1.contains("1024 MiB behind"),
        "{plan}"
    );
}

#[test]
fn changing_lag_does_not_start_a_reconcile() {
    let mut observation = observed(Some(healthy_view()));
    let before = observation.report_of(1).clone();
    replica(&mut observation).lag_bytes = 4_096;
    assert!(!observation.report_of(1).differs_significantly(&before));
}

/// The replica has written `bytes` of a snapshot.
fn resyncing(observation: &mut Observation, bytes: u64) {
    replica(observation).in_snapshot = true;
    observation.report_of(3).disk_free_bytes = (1 << 29) - bytes;
}

#[test]
fn resync_that_keeps_starting_over_does_not_hold_back_a_corrected_spec() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(3).built_from = Some("earlier".into());
    let mut tracker = Tracker::default();
    let first_deletion = (0..60).find(|minute| {
        resyncing(&mut observation, minute % 3);
        let now = Micros::from_millis(minute * 60_000);
        tracker.observe(&observation, now);
        deletes_pods(&plan(&observation, &mut tracker, now))
    });
    assert_eq!(first_deletion, Some(2 + POD_STUCK_MS / 60_000));
}

#[test]
fn no_timeout_disturbs_a_node_that_catches_up_for_a_day() {
    let states: [fn(&mut Observation, u64); 3] = [
        resyncing,
        |observation, step| {
            resyncing(observation, step);
            replica(observation).silent = Micros::from_millis(600_000);
        },
        |observation, step| replica(observation).lag_bytes = (8 << 30) - step,
    ];
    // The rolling update has not reached the node, has replaced it, or does not exist.
    let updates = [
        ("newer", TEMPLATE),
        ("newer", "newer"),
        (TEMPLATE, TEMPLATE),
    ];
    for (state, (desired, built_from)) in
        states.iter().flat_map(|state| updates.map(|u| (state, u)))
    {
        let mut observation = observed(Some(healthy_view()));
        observation.cluster.desired.built_from = desired.into();
        observation.pod_of(3).built_from = Some(built_from.into());
        let mut tracker = Tracker::default();
        for step in 0..24 * 15 {
            state(&mut observation, step);
            let now = Micros::from_millis(step * 240_000);
            tracker.observe(&observation, now);
            let plan = plan(&observation, &mut tracker, now);
            let is_routine = |action: &Action| {
                matches!(
                    action,
                    Action::PushView { .. } | Action::PublishEndpoint { .. }
                )
            };
            assert!(
                plan.actions
                    .iter()
                    .all(|planned| is_routine(&planned.action)),
                "{plan}"
            );
            let mut reasons = plan.events.iter().map(|event| event.reason);
            assert!(
                reasons.all(|reason| reason == EventReason::Resyncing),
                "{plan}"
            );
        }
    }
}
