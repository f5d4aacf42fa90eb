//! The status that users see in each situation.

mod certificates;
mod degraded;
mod headline;
mod loss;
mod messages;
mod outage;
mod progress;
mod refusals;
mod resync;
mod scrubs;
mod storage;

use jiff::Timestamp;
use standby_api::{DataLoss, OrderOutcome, StandbyClusterStatus, names};
use standby_core::Micros;
use standby_core::detect::Loss;
use standby_operator_core::model::{Moment, Observation, Recorded, Stream};
use standby_operator_core::plan::plan;
use standby_operator_core::spec::validate::TrialState;
use standby_operator_core::status::{differs, status};
use standby_operator_core::tracker::Tracker;

use crate::support::{ObservationExt, healthy_view, id, manual_sections, observed, observed_zeo};

fn moment(seconds: i64) -> Moment {
    Moment {
        now: Micros::from_millis(seconds.unsigned_abs() * 1_000),
        wall: Timestamp::from_second(1_800_000_000 + seconds).expect("valid timestamp"),
    }
}

fn status_of(
    observation: &Observation,
    tracker: &mut Tracker,
    before: Option<&StandbyClusterStatus>,
    at: Moment,
) -> StandbyClusterStatus {
    tracker.observe(observation, at.now);
    let plan = plan(observation, tracker, at.now);
    status(observation, &plan, tracker, None, before, at)
}

fn conditions(status: &StandbyClusterStatus) -> Vec<String> {
    status
        .conditions
        .iter()
        .map(|c| format!("{}={} {}", c.type_, c.status, c.reason))
        .collect()
}

#[test]
fn exhausted_quota_makes_the_cluster_unavailable() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).quota_reached = true;
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(
        conditions(&status),
        [
            "Ready=False QuotaReached",
            "Available=False QuotaReached",
            "Safe=True CanFailOver",
            "Reconciling=False Steady",
            "Stalled=True QuotaReached",
        ]
    );
    let phase = status.phase.as_deref();
    assert_eq!(phase, Some("Writes are refused: out of space"));
    assert!(status.nodes[0].reason.contains("quota"));
}

#[test]
fn full_memory_is_named_with_its_limit() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).quota_reached = true;
    observation.report_of(1).memory_full = Some(256 << 20);
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    let expected = ["Ready=False MemoryFull", "Available=False MemoryFull"];
    assert_eq!(conditions(&status)[..2], expected);
    let message = &status.conditions[1].message;
    assert!(message.contains("memory limit of 256 MiB"), "{message}");
    assert!(status.nodes[0].reason.contains("memory"));
}

#[test]
fn a_memory_limit_that_stops_a_rollout_is_named() {
    let mut observation = observed(Some(healthy_view()));
    let desired = &mut observation.cluster.desired;
    let fallback = std::mem::replace(&mut desired.built_from, "small".into());
    desired.trial = TrialState::Running { fallback };
    desired.limits.memory = Some(128 << 20);
    let mut predicted = observation.clone();
    predicted.report_of(3).storage.memory_needed_bytes = 140 << 20;
    let mut found_by_trial = observation;
    found_by_trial.pod_of(3).built_from = Some("small".into());
    found_by_trial.report_of(3).quota_reached = true;
    found_by_trial.report_of(3).memory_full = Some(128 << 20);
    for observation in [predicted, found_by_trial] {
        let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
        assert_eq!(conditions(&status)[4], "Stalled=True MemoryFull");
        let message = &status.conditions[4].message;
        assert!(
            message.contains("128 MiB: raise resources.limits.memory"),
            "{message}"
        );
    }
}

#[test]
fn complete_copies_on_one_host_are_ready_but_not_safe() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(3).host = Some("host-1".into());
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[2], "Safe=True CanFailOver");

    observation.pod_of(2).host = Some("host-1".into());
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(
        conditions(&status),
        [
            "Ready=True ClusterIsReady",
            "Available=True AcceptsWrites",
            "Safe=False SingleHost",
            "Reconciling=False Steady",
            "Stalled=False Progressing",
        ]
    );
    assert!(status.conditions[2].message.contains("host host-1"));
}

#[test]
fn full_disk_of_a_zeo_cluster_gets_advice_for_zeo() {
    let mut observation = observed_zeo(Some(healthy_view()));
    observation.report_of(1).disk_full = true;
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert!(
        status.conditions[1]
            .message
            .ends_with("or pack the database")
    );
}

#[test]
fn node_that_does_not_suit_the_cluster_stalls_it() {
    let mut observation = observed_zeo(None);
    observation.fail_to_start(2, standby_core::OTHER_INTERFACE_MESSAGE);
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[3], "Reconciling=False Steady");
    assert_eq!(conditions(&status)[4], "Stalled=True InterfaceMismatch");
    let advice = "its PVC is kept";
    assert!(status.conditions[4].message.contains(advice), "{status:?}");
    assert!(status.nodes[1].reason.contains(advice), "{status:?}");
    assert!(
        status
            .phase
            .is_some_and(|phase| phase.starts_with("Waiting for user action"))
    );
}

#[test]
fn refused_command_makes_its_node_unhealthy() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(3).refused_command = Some("unknown command".into());
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[0], "Ready=False NodesNotHealthy");
    assert_eq!(
        status.nodes[2].reason,
        "it refused a command: unknown command"
    );
}

#[test]
fn resyncing_node_is_not_healthy_and_stalls_nothing() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).peers[1].in_snapshot = true;
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[0], "Ready=False NodesNotHealthy");
    assert_eq!(conditions(&status)[4], "Stalled=False Progressing");
    assert_eq!(status.nodes[2].reason, "it is resyncing from a snapshot");
}

#[test]
fn holes_are_reported_but_leave_the_cluster_ready_and_safe() {
    let mut observation = observed_zeo(Some(healthy_view()));
    observation.report_of(2).has_holes = true;
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");
    let primary = &status.nodes[0];
    let standby = &status.nodes[1];
    assert!(!primary.has_holes && standby.has_holes && standby.promotable);
    assert!(standby.reason.ends_with("its history has holes"));
    assert!(standby.promotable_reason.ends_with("its history has holes"));
}

#[test]
fn invalid_spec_stalls_without_repeated_status_writes() {
    let observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    tracker.observe(&observation, moment(1).now);
    let plan = plan(&observation, &mut tracker, moment(1).now);
    let status_at = |before, at| {
        let error = Some("no such time zone");
        status(&observation, &plan, &tracker, error, before, moment(at))
    };
    let first = status_at(None, 1);
    assert_eq!(conditions(&first)[4], "Stalled=True Invalid");
    assert_eq!(first.conditions[4].message, "no such time zone");
    assert_eq!(status_at(Some(&first), 2).conditions, first.conditions);
    assert!(!differs(&first, &status_at(Some(&first), 2)));
}

#[test]
fn writes_blocked_by_a_refusing_node_need_manual_intervention() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(2);
    observation.report_of(1).peers.clear();
    observation.refuse_primary(3);
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[4], "Stalled=True PrimaryLacksCommitted");
    assert_eq!(status.options[0].action, "add");
}

#[test]
fn healthy_cluster_is_ready_available_and_safe() {
    let status = status_of(
        &observed(Some(healthy_view())),
        &mut Tracker::default(),
        None,
        moment(1),
    );
    assert_eq!(
        conditions(&status),
        [
            "Ready=True ClusterIsReady",
            "Available=True AcceptsWrites",
            "Safe=True CanFailOver",
            "Reconciling=False Steady",
            "Stalled=False Progressing",
        ]
    );
    assert_eq!(status.nodes_ready.as_deref(), Some("3/3"));
    assert_eq!(status.synchronous_standby.as_deref(), Some("db-2"));
}

#[test]
fn missing_replica_is_named_in_the_phase() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.phase.as_deref(), Some("Waiting for db-3"));
    assert_eq!(conditions(&status)[0], "Ready=False NodesNotHealthy");
    assert_eq!(status.nodes_ready.as_deref(), Some("2/3"));
}

#[test]
fn pod_waiting_reason_takes_precedence_over_a_refused_connection() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    let pod = observation.pod_of(3);
    pod.container.running = None;
    pod.waiting_reason = "ErrImagePull: no such image".into();
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    let row = &status.nodes[2];
    assert_eq!(row.reason, "ErrImagePull: no such image");
    assert_eq!(row.promotable_reason, "ErrImagePull: no such image");
}

#[test]
fn blocked_failover_shows_in_every_condition() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.lose(2);
    observation.pod_of(1).container.exited = true;
    let status = status_of(&observation, &mut Tracker::default(), None, moment(100));
    assert_eq!(
        conditions(&status),
        [
            "Ready=False FailoverBlocked",
            "Available=False FailoverBlocked",
            "Safe=False NoCandidate",
            "Reconciling=False Steady",
            "Stalled=True FailoverBlocked",
        ]
    );
}

#[test]
fn primary_lost_only_by_the_operator_leaves_availability_unknown() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.conditions[1].status, "Unknown");
    assert!(
        status.conditions[1]
            .message
            .contains("this is not a failure")
    );
}

#[test]
fn unchanged_status_keeps_its_timestamps_and_ignores_index_progress() {
    let mut observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    let first = status_of(&observation, &mut tracker, None, moment(1));
    let second = status_of(&observation, &mut tracker, Some(&first), moment(60));
    assert_eq!(first, second);
    observation.report_of(1).applied.0 += 1;
    let third = status_of(&observation, &mut tracker, Some(&second), moment(61));
    assert_ne!(second, third);
    assert!(!differs(&second, &third));
}

#[test]
fn failover_is_listed_with_the_times_of_its_steps() {
    let mut tracker = Tracker::default();
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    let noticed = Micros::from_millis(10_000);
    let _ = plan(&observation, &mut tracker, noticed);
    let promoted = healthy_view().promote(id(2));
    tracker.view_recorded(&promoted, Micros::from_millis(10_012));
    tracker.endpoint_published("db-2", Micros::from_millis(10_020));
    let done = promoted.with_synchronous([id(3)].into());
    tracker.view_recorded(&done, Micros::from_millis(10_030));
    let mut after = observed(Some(done));
    after.lose(1);
    let at = Moment {
        now: Micros::from_millis(10_040),
        ..moment(10)
    };
    let status = status_of(&after, &mut tracker, None, at);
    let row = &status.failovers[0];
    assert_eq!(
        (row.epoch, row.from.as_str(), row.to.as_str()),
        (3, "db-1", "db-2")
    );
    assert_eq!(row.fault, "ContainerTerminated");
    assert_eq!(row.steps.view_recorded_ms, Some(12));
    assert_eq!(row.steps.announced_ms, Some(20));
    assert_eq!(row.total_ms, Some(40));
}

#[test]
fn hibernated_cluster_is_neither_ready_nor_stalled() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.hibernated = true;
    for facts in observation.nodes.values_mut() {
        facts.pod = None;
        facts.report = None;
        facts.stream = standby_operator_core::model::Stream::None;
    }
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.phase.as_deref(), Some("Hibernated"));
    assert_eq!(
        conditions(&status),
        [
            "Ready=False Hibernated",
            "Available=False Hibernated",
            "Safe=False NoCandidate",
            "Reconciling=False Steady",
            "Stalled=False Progressing",
        ]
    );
}

#[test]
fn rolling_update_is_reported_as_progress() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.desired.built_from = "1-bb".into();
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(
        status.phase.as_deref(),
        Some("Rolling update: db-3 is next, 3 pods left")
    );
    assert_eq!(
        conditions(&status)[3..],
        [
            "Reconciling=True RollingChange",
            "Stalled=False Progressing"
        ]
    );
    assert_eq!(status.next[0].action, "delete pod db-3");
    assert_eq!(status.next[0].why, "db-3 was created from an older spec");
}

#[test]
fn paused_cluster_lists_the_withheld_actions() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_PAUSED, "true");
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.phase.as_deref(), Some("Paused"));
    let printed = conditions(&status);
    assert_eq!(printed[0], "Ready=False Paused");
    assert_eq!(printed[3], "Reconciling=False Paused");
    assert!(
        status.conditions[0]
            .message
            .starts_with("paused, the operator changes nothing")
    );
    assert!(
        status.next[0]
            .action
            .starts_with("record epoch 3 primary db-2")
    );
}

#[test]
fn request_keeps_its_outcome_and_time_until_it_changes() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_SWITCHOVER, "db-9@2");
    let mut tracker = Tracker::default();
    let first = status_of(&observation, &mut tracker, None, moment(1));
    assert_eq!(first.orders[0].outcome, OrderOutcome::Refused);
    assert_eq!(first.orders[0].reason, "there is no node db-9");
    let again = status_of(&observation, &mut tracker, Some(&first), moment(9));
    assert_eq!(again.orders, first.orders);
    // A withdrawn request stays in the list, after the new one.
    observation.annotate(names::ANNOTATION_SWITCHOVER, "db-2@2");
    let other = status_of(&observation, &mut tracker, Some(&again), moment(10));
    let outcomes: Vec<_> = other
        .orders
        .iter()
        .map(|o| (o.value.as_str(), o.outcome))
        .collect();
    assert_eq!(
        outcomes,
        [
            ("db-2@2", OrderOutcome::Accepted),
            ("db-9@2", OrderOutcome::Refused)
        ]
    );
}

#[test]
fn restart_request_is_done_once_its_pods_are_gone_and_void_if_late() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_RESTART, "db-3@pod-3");
    let mut tracker = Tracker::default();
    let first = status_of(&observation, &mut tracker, None, moment(1));
    assert_eq!(first.orders[0].outcome, OrderOutcome::Accepted);
    observation.pod_of(3).uid = "another".into();
    let after = status_of(&observation, &mut tracker, Some(&first), moment(2));
    assert_eq!(after.orders[0].outcome, OrderOutcome::Done);
    let late = status_of(&observation, &mut tracker, None, moment(3));
    assert_eq!(late.orders[0].outcome, OrderOutcome::Void);
}

#[test]
fn approved_data_loss_stays_in_the_status() {
    let mut observation = observed(Some(healthy_view()));
    let lost = DataLoss {
        epoch: 2,
        node: "db-1".into(),
        from: 90,
        loses_up_to: Some(120),
        by: "ann".into(),
        why: "both disks burned".into(),
        time: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(moment(0).wall),
    };
    observation.losses = vec![lost.clone()];
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.data_loss, [lost]);
}

#[test]
fn growing_silence_does_not_cause_a_status_write() {
    let mut observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    let mut silent_for = |seconds: i64, before: Option<&StandbyClusterStatus>| {
        observation.node_of(3).stream = Stream::Lost(Loss::Silent {
            silence: Micros::from_millis(seconds.unsigned_abs() * 1_000),
            phi: f64::INFINITY,
        });
        status_of(&observation, &mut tracker, before, moment(seconds))
    };
    let first = silent_for(60, None);
    let second = silent_for(61, Some(&first));
    assert_ne!(first, second);
    assert!(!differs(&first, &second));
}

#[test]
fn epoch_is_kept_when_the_view_is_lost() {
    let mut observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    let before = status_of(&observation, &mut tracker, None, moment(1));
    for recorded in [Recorded::Unknown, Recorded::Absent] {
        observation.recorded = recorded;
        let after = status_of(&observation, &mut tracker, Some(&before), moment(2));
        assert_eq!((after.epoch, after.primary), (Some(2), None));
    }
}

#[test]
fn failed_primary_in_manual_mode_is_unavailable_and_offers_a_restart() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.automatic = false;
    observation.report_of(1).stall = Some(standby_operator_core::model::WriteStall {
        waiting: Micros::from_millis(3_000),
        local_disk: true,
        nodes: Vec::new(),
    });
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[1], "Available=False AwaitingPerson");
    assert!(status.options.iter().any(|one| one.action == "restart"));
}

#[test]
fn hung_disk_is_reported_even_without_a_failover() {
    let mut observation = observed(Some(healthy_view().go_alone()));
    for serial in [1, 3] {
        observation.report_of(serial).syncing = Micros::from_millis(3_000);
    }
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[1], "Available=False DiskHangs");
    assert_eq!(status.nodes[2].reason, "its disk is hung");
    assert!(!standby_operator_core::health::may_read(
        &observation,
        "db-3"
    ));
}

#[test]
fn damaged_only_copy_points_to_the_manual() {
    let mut observation = observed(Some(healthy_view().go_alone()));
    observation.nodes.retain(|name, _| name == "db-1");
    observation.report_of(1).refusal = "its log is damaged".into();
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    let section = "The only copy is damaged";
    assert!(status.options[0].cost.contains(section));
    assert!(!manual_sections(&[section]).is_empty());
}

#[test]
fn possible_loss_survives_operator_restarts() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).commit.0 = 500;
    let mut status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    for serial in [1, 2] {
        observation.lose(serial);
        observation.node_of(serial).report = None;
        observation.pod_of(serial).finished = true;
    }
    for second in [100, 200] {
        let mut tracker = Tracker::default();
        tracker.restore_from_status(&status, moment(second));
        status = status_of(&observation, &mut tracker, Some(&status), moment(second));
        let offer = status.options.last().expect("the last resort");
        assert_eq!(offer.loses_up_to, Some(500));
        assert!(offer.cost.contains("PERHAPS MORE"), "{}", offer.cost);
    }
}
