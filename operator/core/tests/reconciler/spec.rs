//! Reconciling with an invalid or replaced spec.

use serde_json::{Value, json};
use standby_api::reasons::EventReason;
use standby_core::{ClusterId, Epoch};
use standby_operator_core::model::{Action, Recorded, cluster_facts};
use standby_operator_core::reconciler::Effect;
use standby_operator_core::resources::view;
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::tracker::Tracker;

use super::driver::Driver;
use crate::simulation::operator::{resource, valid_spec};
use crate::support::{ObservationExt, healthy_view};

fn invalid_spec() -> Value {
    json!({"storage": {"size": "1Gi"}, "instances": 0})
}

fn invalid_events(driver: &Driver) -> usize {
    driver.count(
        |effect| matches!(effect, Effect::Emit(event) if event.reason == EventReason::Invalid),
    )
}

#[test]
fn invalid_edit_keeps_the_last_valid_spec_and_emits_one_event() {
    let mut driver = Driver::steady();
    let mut before = (**driver.operator.reconciler.spec().cluster().unwrap()).clone();
    driver.load(&resource("c0ffee", &invalid_spec()), None);
    let after = driver.operator.reconciler.spec().cluster().unwrap();
    assert!(!after.declarations.as_ref().unwrap().is_spec_valid);
    before.declarations.clone_from(&after.declarations);
    assert_eq!(**after, before);
    assert!(!driver.operator.reconciler.spec().is_partial());
    for expected in [1, 0] {
        driver.start();
        assert_eq!(invalid_events(&driver), expected);
    }
    driver.load(&resource("c0ffee", &valid_spec()), None);
    assert_eq!(driver.operator.reconciler.spec().error(), None);
}

#[test]
fn invalid_edit_can_turn_deletion_protection_on_but_not_off() {
    let mut driver = Driver::steady();
    for protection in [true, false] {
        let mut spec = invalid_spec();
        spec["deletionProtection"] = json!(protection);
        let resource = resource("c0ffee", &spec);
        driver.load(&resource, None);
        let cluster = driver.operator.reconciler.spec().cluster().expect("a spec");
        assert!(cluster_facts(cluster, &resource).protected);
    }
    driver.load(&resource("c0ffee", &valid_spec()), None);
    assert!(
        !driver
            .operator
            .reconciler
            .spec()
            .cluster()
            .unwrap()
            .protected
    );
}

#[test]
fn invalid_edit_can_turn_retain_on_but_not_off() {
    let mut driver = Driver::steady();
    for (mut spec, policy, retains) in [
        (valid_spec(), "Delete", false),
        (invalid_spec(), "Retain", true),
        (invalid_spec(), "Delete", true),
        (valid_spec(), "Delete", false),
    ] {
        spec["storage"]["deletionPolicy"] = json!(policy);
        driver.load(&resource("c0ffee", &spec), None);
        let cluster = driver.operator.reconciler.spec().cluster().expect("a spec");
        assert_eq!(cluster.retains(), retains, "{spec}");
    }
}

#[test]
fn partial_spec_only_recreates_pods_and_an_undecodable_one_does_nothing() {
    for (decode_error, recreates) in [(None, true), (Some("unknown variant"), false)] {
        let mut driver = Driver::without_spec();
        driver.load(&resource("c0ffee", &invalid_spec()), decode_error);
        assert!(driver.operator.reconciler.spec().is_partial());
        driver.world.pod_of(2).role_label = None;
        driver.world.node_of(3).pod = None;
        driver.start();
        driver.view_read(&healthy_view(), "41");
        let offered = driver.offered.expect("background work");
        let actions: Vec<Action> = offered.into_iter().map(|planned| planned.action).collect();
        let node = "db-3".to_owned();
        let expected = recreates.then_some(Action::CreatePod {
            node,
            revision: Revision::Desired,
            may_share_host: false,
        });
        assert_eq!(actions, expected.as_slice());
    }
}

#[test]
fn new_resource_with_the_same_name_starts_from_scratch() {
    let mut driver = Driver::steady();
    driver.load(&resource("decaf", &valid_spec()), None);
    assert_eq!(driver.operator.reconciler.epoch(), Epoch(0));
    assert_eq!(driver.operator.reconciler.tracker(), &Tracker::default());
    let cluster = driver.operator.reconciler.spec().cluster().expect("a spec");
    assert_eq!(cluster.id.0, "decaf");
}

#[test]
fn a_deleted_predecessors_view_is_not_taken_for_the_clusters_own() {
    let predecessor = Driver::new();
    let cluster = predecessor.operator.reconciler.spec().cluster().unwrap();
    let kept = view::view(cluster, &healthy_view(), None);
    let mut released = kept.clone();
    released.metadata.finalizers = None;
    let read_by_successor = |object, adopted_id: Option<&ClusterId>| {
        let mut driver = Driver::without_spec();
        let successor = resource("decade", &valid_spec());
        driver.operator.load_spec(&successor, None, adopted_id);
        driver.world.nodes.clear();
        driver.start();
        driver.object_read(object);
        let recorded = driver.round().observation.recorded.clone();
        (recorded, driver.update_status().epoch)
    };

    let left_over = read_by_successor(released.clone(), None);
    assert_eq!(left_over, (Recorded::Absent, None));
    // In doubt, the only record of the complete nodes counts.
    let recorded = Recorded::View(healthy_view());
    assert_eq!(read_by_successor(kept, None).0, recorded);
    assert_eq!(read_by_successor(released, Some(&cluster.id)).0, recorded);
}
