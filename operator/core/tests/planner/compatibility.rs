//! Version gates: images and volumes that do not suit the cluster, and the format level.

use standby_api::names;
use standby_api::reasons::EventReason;
use standby_core::OTHER_INTERFACE_MESSAGE;
use standby_operator_core::model::{Action, Observation};
use standby_operator_core::plan::Plan;

use super::{Change, has_action, planned, steady_plan};
use crate::support::{ObservationExt, deletes_pods, healthy_view, id, observed, observed_zeo};

fn emits(plan: &Plan, reason: EventReason) -> bool {
    plan.events.iter().any(|event| event.reason == reason)
}

fn retains(plan: &Plan, name: &str) -> bool {
    has_action(
        plan,
        |action| matches!(action, Action::RetainPvcs { nodes } if nodes == &[name]),
    )
}

#[test]
fn node_that_cannot_start_keeps_its_pod_and_its_volume() {
    for view in [None, Some(healthy_view())] {
        let mut observation = observed_zeo(view);
        observation.fail_to_start(3, OTHER_INTERFACE_MESSAGE);
        let plan = steady_plan(&observation);
        assert!(emits(&plan, EventReason::InterfaceMismatch), "{plan}");
        assert!(!deletes_pods(&plan), "{plan}");
        assert!(!has_action(&plan, |action| matches!(
            action,
            Action::DeletePvc { .. }
        )));
    }
}

#[test]
fn pods_that_cannot_start_are_replaced_once_the_spec_changes() {
    let mut observation = observed_zeo(None);
    (1..=3).for_each(|serial| observation.fail_to_start(serial, "error: invalid value"));
    observation.cluster.desired.built_from = "newer".into();
    assert!(deletes_pods(&planned(&observation)));
}

#[test]
fn adopted_volume_is_owned_only_after_its_node_has_accepted_it() {
    let owns = |plan: &Plan| has_action(plan, |action| matches!(action, Action::OwnPvc { .. }));
    let mut observation = observed_zeo(None);
    observation.node_of(3).pvc_created_for_cluster = false;
    observation.pvc_of(3).owned = false;
    assert!(owns(&planned(&observation)));
    observation.node_of(3).report = None;
    assert!(!owns(&planned(&observation)));
}

#[test]
fn volume_of_another_interface_outlives_the_cluster() {
    let mut observation = observed_zeo(None);
    observation.fail_to_start(3, OTHER_INTERFACE_MESSAGE);
    assert!(retains(&planned(&observation), "db-3"));
    observation.cluster.deleting = true;
    assert!(retains(&planned(&observation), "db-3"));
}

#[test]
fn refused_command_raises_an_event() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).refused_command = Some("unknown command".into());
    assert!(emits(&planned(&observation), EventReason::CommandRefused));
}

/// The spec asks for level 6, and every node supports level 7.
fn needing_level_six() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.desired.format_level = 6;
    (1..=3).for_each(|serial| observation.report_of(serial).level_max = 7);
    observation
}

#[test]
fn level_is_raised_to_what_the_spec_needs_in_a_view_of_the_same_nodes() {
    let plan = steady_plan(&needing_level_six());
    assert_eq!(plan.raised_level, Some(6));
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next, &healthy_view().with_synchronous([id(2)].into()));
}

#[test]
fn level_is_not_raised_without_need_or_without_every_node() {
    let cases: [(Change, Option<&str>); 7] = [
        (
            |observation| observation.cluster.desired.format_level = 1,
            None,
        ),
        (|observation| observation.recorded_level = 6, None),
        (
            |observation| observation.annotate(names::ANNOTATION_PAUSED, "true"),
            None,
        ),
        (
            |observation| observation.report_of(3).level_max = 5,
            Some("db-3, whose image"),
        ),
        (
            |observation| observation.lose(3),
            Some("db-3, which does not report"),
        ),
        (
            |observation| observation.pod_of(3).built_from = None,
            Some("db-3, whose pod"),
        ),
        (
            |observation| observation.cluster.wanted.push("db-4".into()),
            Some("db-4, which does not report"),
        ),
    ];
    for (change, blocker) in cases {
        let mut observation = needing_level_six();
        change(&mut observation);
        let plan = steady_plan(&observation);
        assert!(plan.view_to_record().is_none(), "{plan}");
        let deferred = plan
            .deferred
            .iter()
            .find(|step| step.what.contains("level"));
        assert_eq!(deferred.is_some(), blocker.is_some(), "{plan}");
        assert!(
            deferred
                .zip(blocker)
                .is_none_or(|(step, text)| step.why.contains(text)),
            "{plan}"
        );
    }
}

#[test]
fn node_below_the_recorded_level_is_reported() {
    let mut observation = needing_level_six();
    observation.recorded_level = 6;
    observation.report_of(3).level_max = 5;
    assert!(emits(&planned(&observation), EventReason::UnsupportedImage));
}

#[test]
fn an_upgrade_keeps_a_volume_whose_class_differs_from_an_unchanged_spec() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.desired.storage_bytes = 1 << 30;
    observation.cluster.desired.storage_class = Some("fast".into());
    observation.cluster.desired.storage_class_exists = Some(true);
    for is_from_earlier_release in [true, false] {
        for number in 1..=3 {
            let pvc = observation.pvc_of(number);
            (pvc.class, pvc.class_unrecorded) = (Some("slow".into()), is_from_earlier_release);
        }
        let plan = planned(&observation);
        let records = has_action(&plan, |action| {
            matches!(action, Action::RecordPvcClass { .. })
        });
        let deletes = has_action(&plan, |action| matches!(action, Action::DeletePvc { .. }));
        assert_eq!(
            (records, deletes),
            (is_from_earlier_release, !is_from_earlier_release)
        );
    }
}
