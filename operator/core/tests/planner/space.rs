//! Nodes and volumes that are too small: for a role, for a trial, or for the data.

use standby_api::Interface;
use standby_api::names::ANNOTATION_SWITCHOVER;
use standby_core::Micros;
use standby_operator_core::model::{Action, Observation};
use standby_operator_core::plan::{Plan, RolloutStep, Verdict, plan};
use standby_operator_core::spec::requests::Requests;
use standby_operator_core::tracker::{Impact, Tracker, Writer};

use super::{Change, NOW, has_action, next_standbys, planned, steady_plan};
use crate::support::{ObservationExt, TEMPLATE, healthy_view, id, observed, running_trial};

const GIB: u64 = 1 << 30;

/// Each way in which db-2 can be unable to take writes, and what the plan then says.
const SHORTAGES: [(Change, &str); 3] = [
    (
        |observation| observation.report_of(2).disk_full = true,
        "disk of db-2 is full",
    ),
    (
        |observation| observation.report_of(2).quota_reached = true,
        "db-2 has reached its quota",
    ),
    (
        |observation| {
            (
                observation.report_of(2).quota_reached,
                observation.report_of(2).memory_full,
            ) = (true, Some(GIB));
        },
        "the keys on db-2 fill their share of its memory limit",
    ),
];

fn healthy() -> Observation {
    observed(Some(healthy_view()))
}

fn passed(plan: &Plan) -> Vec<&str> {
    plan.nodes_with(Verdict::Passed)
        .map(String::as_str)
        .collect()
}

#[test]
fn no_switchover_goes_to_a_node_that_would_refuse_writes() {
    for (change, why) in SHORTAGES {
        let mut observation = healthy();
        observation.cluster.wanted.pop();
        observation.nodes.remove("db-3");
        let request = (ANNOTATION_SWITCHOVER.to_owned(), "db-2@2".to_owned());
        observation.cluster.requests = Requests::read(&[request].into());
        let steps_down = |observation: &Observation| {
            has_action(&steady_plan(observation), |action| {
                matches!(action, Action::StepDown { .. })
            })
        };
        assert!(steps_down(&observation));
        change(&mut observation);
        assert!(!steps_down(&observation));
        let text = steady_plan(&observation).to_string();
        assert!(text.contains(why), "{text}");
        observation.report_of(1).disk_full = true;
        assert!(steps_down(&observation), "the primary is no better");
    }
}

#[test]
fn a_standby_that_would_refuse_writes_is_replaced() {
    for (change, _) in SHORTAGES {
        let mut observation = healthy();
        change(&mut observation);
        assert_eq!(next_standbys(&mut observation), Some(vec![id(3)]));
    }
    let mut observation = healthy();
    (1..=3).for_each(|serial| observation.report_of(serial).quota_reached = true);
    assert_eq!(next_standbys(&mut observation), None);
}

#[test]
fn a_spec_under_which_a_node_would_refuse_writes_goes_no_further() {
    let mut observation = healthy();
    let desired = &mut observation.cluster.desired;
    (desired.built_from, desired.trial) = ("small".into(), running_trial());
    observation.pod_of(3).built_from = Some("small".into());
    assert_eq!(passed(&planned(&observation)), ["db-3"]);
    observation.report_of(3).quota_reached = true;
    let plan = planned(&observation);
    assert_eq!(passed(&plan), [""; 0]);
    assert!(matches!(&plan.rollout, RolloutStep::Waiting { why, .. } if why.contains("quota")));
}

#[test]
fn a_full_store_does_not_wait_for_the_resync_of_the_pod_under_trial() {
    let mut observation = healthy();
    let desired = &mut observation.cluster.desired;
    (desired.built_from, desired.trial) = ("large".into(), running_trial());
    observation.pod_of(3).built_from = Some("large".into());
    observation.report_of(1).peers[1].in_snapshot = true;
    let step = planned(&observation).rollout;
    assert!(matches!(step, RolloutStep::Waiting { .. }), "{step:?}");
    observation.report_of(1).quota_reached = true;
    let step = planned(&observation).rollout;
    assert!(
        matches!(&step, RolloutStep::Replace { node, .. } if node == "db-2"),
        "{step:?}"
    );
}

/// With `memory.high`, a node always reports a lower limit than its spec has.
#[test]
fn an_update_is_urgent_only_if_it_exceeds_the_memory_limit_of_the_old_spec() {
    for (new, is_urgent) in [(2 * GIB, false), (3 * GIB, true)] {
        let mut observation = healthy();
        let desired = &mut observation.cluster.desired;
        (desired.built_from, desired.trial) = ("new".into(), running_trial());
        desired.limits.memory = Some(2 * GIB);
        desired.earlier_limits = [(TEMPLATE.into(), desired.limits)].into();
        desired.limits.memory = Some(new);
        for serial in 1..=3 {
            let report = observation.report_of(serial);
            (report.quota_reached, report.memory_full) = (true, Some(GIB));
        }
        observation.lose(3);
        observation.report_of(1).peers.pop();
        let step = planned(&observation).rollout;
        let replaces = matches!(step, RolloutStep::Replace { .. });
        assert_eq!(replaces, is_urgent, "{step:?}");
    }
}

#[test]
fn a_healthy_node_proves_no_spec_while_writes_are_refused() {
    let mut observation = healthy();
    let desired = &mut observation.cluster.desired;
    (desired.built_from, desired.trial) = ("new".into(), running_trial());
    observation.pod_of(3).built_from = Some("new".into());
    observation.report_of(1).quota_reached = true;
    assert_eq!(passed(&planned(&observation)), [""; 0]);
}

fn with_volumes(size: u64) -> Observation {
    let mut observation = healthy();
    observation.cluster.desired.storage_bytes = size;
    for facts in observation.nodes.values_mut() {
        let pvc = facts.pvc.as_mut().expect("a PVC");
        (pvc.requested_bytes, pvc.capacity_bytes, pvc.expandable) = (size, size, Some(true));
    }
    observation
}

#[test]
fn an_expansion_that_was_never_fulfilled_does_not_spread() {
    let mut observation = with_volumes(GIB);
    observation.cluster.desired.storage_max_bytes = Some(100 * GIB);
    observation.node_of(1).pvc.as_mut().unwrap().requested_bytes = 50 * GIB;
    observation.cluster.wanted.push("db-4".into());
    let sizes = |observation: &Observation| -> Vec<u64> {
        let actions = planned(observation).actions.into_iter();
        let sizes = actions.filter_map(|planned| match planned.action {
            Action::CreatePvc { bytes, .. } | Action::ExpandPvc { bytes, .. } => Some(bytes / GIB),
            _ => None,
        });
        sizes.collect()
    };
    assert_eq!(sizes(&observation), [1]);
    observation.node_of(1).pvc.as_mut().unwrap().capacity_bytes = 50 * GIB;
    assert_eq!(sizes(&observation), [50; 3]);
}

#[test]
fn a_new_volume_exceeds_the_size_only_as_far_as_all_others_do() {
    let mut observation = with_volumes(10 * GIB);
    let mut retained = observation.node_of(1).clone();
    let pvc = retained.pvc.as_mut().unwrap();
    (pvc.requested_bytes, pvc.capacity_bytes) = (500 * GIB, 500 * GIB);
    observation.replicas.insert("db-eu-1".into(), retained);
    for (serial, size, expected) in [(1, 100, 10), (2, 50, 50)] {
        let pvc = observation.pvc_of(serial);
        (pvc.requested_bytes, pvc.capacity_bytes) = (size * GIB, size * GIB);
        let bytes = observation.new_volume_bytes(&observation.cluster.desired, Some("db-3"));
        assert_eq!(bytes / GIB, expected);
    }
}

fn changing_class(size: u64) -> Observation {
    let mut observation = with_volumes(size);
    let desired = &mut observation.cluster.desired;
    (desired.storage_class, desired.storage_class_exists) = (Some("fast".into()), Some(true));
    desired.storage_bytes = GIB;
    observation
}

#[test]
fn the_data_must_fit_whatever_the_old_class_has_provided() {
    use Interface::{Etcd, Zeo};
    // The PVCs' size, and in MiB the file system, its use, and the reported data.
    for (interface, size, (total, used, data), obstacle) in [
        (Etcd, 1, (974, 600, 300), ""),
        (Etcd, 1, (100_000, 50_000, 100), ""),
        (Etcd, 1, (100_000, 50_000, 300), "raise storage.size"),
        (Etcd, 1, (100_000, 50_000, 0), "does not report the size"),
        (Etcd, 5, (5_000, 300, 0), "raise storage.size"),
        (Zeo, 5, (5_000, 300, 200), ""),
        (Zeo, 5, (5_000, 2_000, 10), "raise storage.size"),
        (Zeo, 1, (100_000, 50_000, 900), "raise storage.size"),
        (Zeo, 1, (100_000, 50_000, 100), ""),
        // These records alone would fit.
        (Zeo, 1, (100_000, 50_000, 300), "raise storage.size"),
    ] {
        let mut observation = changing_class(size * GIB);
        observation.cluster.desired.interface = interface;
        for serial in 1..=3 {
            let report = observation.report_of(serial);
            (report.disk_total_bytes, report.disk_free_bytes) = (total << 20, (total - used) << 20);
            report.storage.data_bytes = data << 20;
            report.storage.blob_bytes = Some(data << 20);
        }
        let plan = planned(&observation);
        let deletes = has_action(&plan, |action| matches!(action, Action::DeletePvc { .. }));
        assert_eq!(deletes, obstacle.is_empty(), "{plan}");
        assert!(plan.to_string().contains(obstacle), "{plan}");
    }
}

#[test]
fn a_volume_without_a_successor_is_reported_and_checked_again() {
    let observation = changing_class(GIB);
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let why = "no provisioner".to_owned();
    tracker
        .refusals
        .refused(Writer::VolumeCheck, Impact::Indirect, why, NOW);
    for (after_ms, is_checked) in [(1_000, false), (30_000, true)] {
        let now = NOW.plus(Micros::from_millis(after_ms));
        tracker.observe(&observation, now);
        let plan = plan(&observation, &mut tracker, now);
        let checks = |action: &Action| {
            matches!(
                action,
                Action::DeletePvc {
                    replacement_bytes: Some(GIB),
                    ..
                }
            )
        };
        assert_eq!(has_action(&plan, checks), is_checked, "{plan}");
        assert!(
            plan.problems[0].message.contains("no provisioner"),
            "{plan}"
        );
    }
}

#[test]
fn no_pod_is_deleted_for_a_memory_limit_that_its_keys_do_not_fit() {
    let deletes_a_pod = |current_limit: Option<u64>, new_limit: u64| {
        let mut observation = healthy();
        let desired = &mut observation.cluster.desired;
        desired.built_from = "new".into();
        desired.trial = running_trial();
        desired.limits.memory = Some(new_limit);
        for serial in 1..=3 {
            let storage = &mut observation.report_of(serial).storage;
            storage.memory_needed_bytes = 2 * GIB;
            storage.memory_limit_bytes = current_limit;
        }
        has_action(&steady_plan(&observation), |action| {
            matches!(action, Action::DeletePod { .. })
        })
    };
    assert!(!deletes_a_pod(Some(4 * GIB), GIB));
    assert!(!deletes_a_pod(None, GIB));
    assert!(deletes_a_pod(Some(4 * GIB), 2 * GIB));
    assert!(
        deletes_a_pod(Some(GIB), GIB),
        "a full cluster can still be updated"
    );
}
