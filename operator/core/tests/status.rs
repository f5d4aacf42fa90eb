//! What people read in each situation.

use jiff::Timestamp;
use standby_api::{DataLoss, OrderOutcome, StandbyClusterStatus, names};
use standby_core::Micros;
use standby_operator_core::detect::Loss;
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{Observation, Recorded, Stream};
use standby_operator_core::plan::plan;
use standby_operator_core::status::{Moment, differs, status};

use crate::support::{ObservationExt, healthy_view, id, manual_sections, observed};

fn moment(seconds: i64) -> Moment {
    Moment {
        now: Micros::from_millis(seconds.unsigned_abs() * 1_000),
        wall: Timestamp::from_second(1_800_000_000 + seconds).expect("a time"),
    }
}

fn seen(
    observation: &Observation,
    memory: &mut Tracker,
    before: Option<&StandbyClusterStatus>,
    at: Moment,
) -> StandbyClusterStatus {
    memory.observe(observation, at.now);
    let plan = plan(observation, memory, at.now);
    status(observation, &plan, memory, None, before, at)
}

fn conditions(status: &StandbyClusterStatus) -> Vec<String> {
    status
        .conditions
        .iter()
        .map(|c| format!("{}={} {}", c.type_, c.status, c.reason))
        .collect()
}

#[test]
fn a_state_at_its_quota_is_said_and_nothing_is_being_changed() {
    let mut observation = observed(Some(healthy_view()));
    observation.said(1).quota_reached = true;
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(
        conditions(&status),
        [
            "Ready=False QuotaReached",
            "Available=False QuotaReached",
            "Safe=True CanFailOver",
            "Reconciling=False Steady",
            "Stalled=False Progressing",
        ]
    );
    let phase = status.phase.as_deref();
    assert_eq!(phase, Some("Writes are refused for want of space"));
    assert!(status.nodes[0].reason.contains("quota"));
}

#[test]
fn a_wrong_specification_stalls_once_and_is_no_reason_to_write_again() {
    let observation = observed(Some(healthy_view()));
    let mut memory = Tracker::default();
    memory.observe(&observation, moment(1).now);
    let plan = plan(&observation, &mut memory, moment(1).now);
    let look = |before, at| {
        let complaint = Some("no such time zone");
        status(&observation, &plan, &memory, complaint, before, moment(at))
    };
    let first = look(None, 1);
    assert_eq!(conditions(&first)[4], "Stalled=True Invalid");
    assert_eq!(first.conditions[4].message, "no such time zone");
    assert_eq!(look(Some(&first), 2).conditions, first.conditions);
    assert!(!differs(&first, &look(Some(&first), 2)));
}

#[test]
fn writes_that_wait_for_a_node_which_refuses_need_a_person() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(2);
    observation.said(1).peers.clear();
    observation.knows_more(3);
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[4], "Stalled=True PrimaryLacksCommitted");
    assert_eq!(status.options[0].action, "add");
}

#[test]
fn a_healthy_cluster_is_ready_available_and_safe() {
    let status = seen(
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
fn a_cluster_that_lacks_a_replica_says_for_whom_it_waits() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.phase.as_deref(), Some("Waiting for db-3"));
    assert_eq!(conditions(&status)[0], "Ready=False NodesNotHealthy");
    assert_eq!(status.nodes_ready.as_deref(), Some("2/3"));
}

#[test]
fn why_kubernetes_does_not_start_a_node_says_more_than_a_refused_connection() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    let pod = observation.pod_of(3);
    pod.container.running = None;
    pod.waiting_reason = "ErrImagePull: no such image".into();
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    let row = &status.nodes[2];
    assert_eq!(row.reason, "ErrImagePull: no such image");
    assert_eq!(row.promotable_reason, "ErrImagePull: no such image");
}

#[test]
fn a_failover_that_is_blocked_says_so_in_every_condition() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.lose(2);
    observation.pod_of(1).container.exited = true;
    let status = seen(&observation, &mut Tracker::default(), None, moment(100));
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
fn a_primary_that_only_the_operator_lost_leaves_availability_unknown() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.conditions[1].status, "Unknown");
    assert!(status.conditions[1].message.contains("that is no failure"));
}

#[test]
fn an_unchanged_status_keeps_its_times_and_progress_of_indexes_is_no_difference() {
    let mut observation = observed(Some(healthy_view()));
    let mut memory = Tracker::default();
    let first = seen(&observation, &mut memory, None, moment(1));
    let second = seen(&observation, &mut memory, Some(&first), moment(60));
    assert_eq!(first, second);
    observation.said(1).applied.0 += 1;
    let third = seen(&observation, &mut memory, Some(&second), moment(61));
    assert_ne!(second, third);
    assert!(!differs(&second, &third));
}

#[test]
fn a_failover_is_kept_with_the_times_of_its_steps() {
    let mut memory = Tracker::default();
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    let noticed = Micros::from_millis(10_000);
    let _ = plan(&observation, &mut memory, noticed);
    let promoted = healthy_view().promote(id(2));
    memory.view_recorded(&promoted, Micros::from_millis(10_012));
    memory.endpoint_published("db-2", Micros::from_millis(10_020));
    let done = promoted.with_synchronous([id(3)].into());
    memory.view_recorded(&done, Micros::from_millis(10_030));
    let mut after = observed(Some(done));
    after.lose(1);
    let at = Moment {
        now: Micros::from_millis(10_040),
        ..moment(10)
    };
    let status = seen(&after, &mut memory, None, at);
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
fn a_cluster_that_sleeps_is_neither_ready_nor_stalled() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.hibernated = true;
    for facts in observation.nodes.values_mut() {
        facts.pod = None;
        facts.report = None;
        facts.stream = standby_operator_core::observe::Stream::None;
    }
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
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
fn a_rolling_change_is_said_and_is_no_failure() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.desired.built_from = "1-bb".into();
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(
        status.phase.as_deref(),
        Some("Rolling change: db-3 is next, 3 pods left")
    );
    assert_eq!(
        conditions(&status)[3..],
        [
            "Reconciling=True RollingChange",
            "Stalled=False Progressing"
        ]
    );
    assert_eq!(status.next[0].action, "delete pod db-3");
    assert_eq!(
        status.next[0].why,
        "db-3 was made from an earlier specification"
    );
}

#[test]
fn a_paused_cluster_says_so_and_what_would_be_done() {
    let mut observation = observed(Some(healthy_view()));
    observation.order(names::ANNOTATION_PAUSED, "true");
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.phase.as_deref(), Some("Paused"));
    let said = conditions(&status);
    assert_eq!(said[0], "Ready=False Paused");
    assert_eq!(said[3], "Reconciling=False Paused");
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
fn an_order_keeps_its_outcome_and_time_until_something_changes() {
    let mut observation = observed(Some(healthy_view()));
    observation.order(names::ANNOTATION_SWITCHOVER, "db-9@2");
    let mut memory = Tracker::default();
    let first = seen(&observation, &mut memory, None, moment(1));
    assert_eq!(first.orders[0].outcome, OrderOutcome::Refused);
    assert_eq!(first.orders[0].reason, "there is no node db-9");
    let again = seen(&observation, &mut memory, Some(&first), moment(9));
    assert_eq!(again.orders, first.orders);
    // Taken back, it stays in the list; another one comes first.
    observation.order(names::ANNOTATION_SWITCHOVER, "db-2@2");
    let other = seen(&observation, &mut memory, Some(&again), moment(10));
    let told: Vec<_> = other
        .orders
        .iter()
        .map(|o| (o.value.as_str(), o.outcome))
        .collect();
    assert_eq!(
        told,
        [
            ("db-2@2", OrderOutcome::Accepted),
            ("db-9@2", OrderOutcome::Refused)
        ]
    );
}

#[test]
fn a_restart_whose_pods_are_gone_is_done_and_one_that_came_too_late_is_void() {
    let mut observation = observed(Some(healthy_view()));
    observation.order(names::ANNOTATION_RESTART, "db-3@pod-3");
    let mut memory = Tracker::default();
    let first = seen(&observation, &mut memory, None, moment(1));
    assert_eq!(first.orders[0].outcome, OrderOutcome::Accepted);
    observation.pod_of(3).uid = "another".into();
    let after = seen(&observation, &mut memory, Some(&first), moment(2));
    assert_eq!(after.orders[0].outcome, OrderOutcome::Done);
    let late = seen(&observation, &mut memory, None, moment(3));
    assert_eq!(late.orders[0].outcome, OrderOutcome::Void);
}

#[test]
fn what_was_lost_by_consent_is_told_for_ever() {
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
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(status.data_loss, [lost]);
}

#[test]
fn a_silence_that_goes_on_is_no_difference_though_the_words_tell_how_long() {
    let mut observation = observed(Some(healthy_view()));
    let mut memory = Tracker::default();
    let mut silent_for = |seconds: i64, before: Option<&StandbyClusterStatus>| {
        observation.facts(3).stream = Stream::Lost(Loss::Silent {
            silence: Micros::from_millis(seconds.unsigned_abs() * 1_000),
            phi: f64::INFINITY,
        });
        seen(&observation, &mut memory, before, moment(seconds))
    };
    let first = silent_for(60, None);
    let second = silent_for(61, Some(&first));
    assert_ne!(first, second);
    assert!(!differs(&first, &second));
}

#[test]
fn the_epoch_of_a_view_that_was_lost_is_still_told() {
    let mut observation = observed(Some(healthy_view()));
    let mut memory = Tracker::default();
    let before = seen(&observation, &mut memory, None, moment(1));
    for recorded in [Recorded::Unknown, Recorded::Absent] {
        observation.recorded = recorded;
        let after = seen(&observation, &mut memory, Some(&before), moment(2));
        assert_eq!((after.epoch, after.primary), (Some(2), None));
    }
}

#[test]
fn a_failed_primary_that_waits_for_a_person_is_not_available_and_may_be_restarted() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.automatic = false;
    observation.said(1).stall = Some(standby_operator_core::observe::WriteStall {
        waiting: Micros::from_millis(3_000),
        local_disk: true,
        nodes: Vec::new(),
    });
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[1], "Available=False AwaitingPerson");
    assert!(status.options.iter().any(|one| one.action == "restart"));
}

#[test]
fn a_disk_that_hangs_is_told_also_where_nothing_is_failed_over() {
    let mut observation = observed(Some(healthy_view().go_alone()));
    for serial in [1, 3] {
        observation.said(serial).syncing = Micros::from_millis(3_000);
    }
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[1], "Available=False DiskHangs");
    assert_eq!(status.nodes[2].reason, "its disk hangs");
    assert!(!standby_operator_core::readers::may_read(
        &observation,
        "db-3"
    ));
}

#[test]
fn the_only_copy_that_is_damaged_has_a_way_out() {
    let mut observation = observed(Some(healthy_view().go_alone()));
    observation.nodes.retain(|name, _| name == "db-1");
    observation.said(1).refusal = "its log is damaged".into();
    let status = seen(&observation, &mut Tracker::default(), None, moment(1));
    let section = "The only copy is damaged";
    assert!(status.options[0].cost.contains(section));
    assert!(!manual_sections(&[section]).is_empty());
}

#[test]
fn what_may_be_lost_outlives_the_operators_that_heard_of_it() {
    let mut observation = observed(Some(healthy_view()));
    observation.said(1).commit.0 = 500;
    let mut status = seen(&observation, &mut Tracker::default(), None, moment(1));
    for serial in [1, 2] {
        observation.lose(serial);
        observation.facts(serial).report = None;
        observation.pod_of(serial).finished = true;
    }
    for second in [100, 200] {
        let mut memory = Tracker::default();
        memory.restore_from_status(&status, moment(second));
        status = seen(&observation, &mut memory, Some(&status), moment(second));
        let offer = status.options.last().expect("the last resort");
        assert_eq!(offer.loses_up_to, Some(500));
        assert!(offer.cost.contains("PERHAPS MORE"), "{}", offer.cost);
    }
}
