//! A cluster is called healthy only if it is what its spec asks for.

use serde_json::json;
use standby_operator_core::status::after_internal_error;
use standby_operator_core::tracker::Tracker;

use super::{conditions, moment, status_of};
use crate::simulation::Sim;
use crate::support::{ObservationExt, healthy_view, observed};

const HEALTHY: &str = "Cluster in healthy state";

fn headline(sim: &Sim) -> &str {
    sim.status().phase.as_deref().expect("a headline")
}

fn why(sim: &Sim) -> &str {
    sim.status().why.as_deref().expect("an explanation")
}

#[test]
fn an_unknown_time_zone_is_in_the_headline() {
    let mut sim = Sim::new(3);
    assert_eq!(headline(&sim), HEALTHY);
    sim.allows_invalid_spec = true;
    let window =
        json!({"schedule": "0 3 * * 6", "durationMinutes": 60, "timeZone": "Europe/Berlim"});
    sim.patch(&json!({"maintenance": {"windows": [window]}}));
    sim.step();
    assert_eq!(sim.condition("Stalled"), "True/Invalid");
    assert_eq!(
        headline(&sim),
        "Waiting for user action: the spec is invalid"
    );
    assert!(why(&sim).contains("Europe/Berlim"), "{}", why(&sim));
}

#[test]
fn an_update_that_waits_for_its_window_is_pending() {
    let mut sim = Sim::new(3);
    sim.set_window(false);
    sim.set_image("node:2");
    sim.settle();
    assert_eq!(headline(&sim), "Pending: update db-1, db-2, db-3");
    assert!(why(&sim).contains("maintenance window"), "{}", why(&sim));
    sim.set_window(true);
    sim.settle();
    assert_eq!(headline(&sim), HEALTHY);
}

#[test]
fn a_bug_in_the_operator_replaces_the_headline() {
    let sim = Sim::new(3);
    let status = after_internal_error(&sim.resource, "a panic", sim.operator.moment().wall);
    assert!(status.phase.unwrap().contains("the operator has a bug"));
}

fn in_class(class: &str) -> Sim {
    let spec = json!({"storage": {"size": "1Gi", "storageClassName": class}});
    Sim::with_spec(&spec, 5)
}

#[test]
fn a_class_that_cannot_expand_is_named_with_the_remedy() {
    let mut sim = in_class("fixed");
    sim.allows_expansion = false;
    sim.settle();
    sim.patch(&json!({"storage": {"size": "2Gi"}}));
    sim.settle();
    assert_eq!(headline(&sim), "The database needs attention: CannotGrow");
    for part in ["storage class fixed", "change storage.size back"] {
        assert!(why(&sim).contains(part), "{}", why(&sim));
    }
    sim.patch(&json!({"storage": {"size": "1Gi"}}));
    sim.settle();
    assert_eq!(headline(&sim), HEALTHY);
}

#[test]
fn an_overdue_expansion_is_named_with_the_remedy() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.desired.storage_bytes = 2 << 30;
    for serial in 1..=3 {
        observation.report_of(serial).disk_total_bytes = 1 << 30;
        let pvc = observation.pvc_of(serial);
        (pvc.requested_bytes, pvc.capacity_bytes) = (2 << 30, 1 << 30);
        (pvc.class, pvc.expandable) = (Some("offline".into()), Some(true));
    }
    let tracker = &mut Tracker::default();
    let early = status_of(&observation, tracker, None, moment(1));
    let pending = "Pending: expand the volume of db-1 to storage.size";
    assert_eq!(early.phase.unwrap(), pending);

    let late = status_of(&observation, tracker, None, moment(301));
    assert_eq!(conditions(&late)[5..], ["StorageWarning=True CannotGrow"]);
    let why = late.why.unwrap();
    for part in [
        "storage class offline is overdue",
        "hibernate",
        "lower storage.size",
    ] {
        assert!(why.contains(part), "{why}");
    }
}

#[test]
fn a_directory_on_a_shared_disk_is_small_only_if_the_disk_is() {
    let status_with = |wanted_gib: u64| {
        let mut observation = observed(Some(healthy_view()));
        observation.cluster.desired.storage_bytes = wanted_gib << 30;
        for serial in 1..=3 {
            observation.report_of(serial).disk_total_bytes = 100 << 30;
            let pvc = observation.pvc_of(serial);
            (pvc.requested_bytes, pvc.capacity_bytes) = (1 << 30, 1 << 30);
            (pvc.class, pvc.expandable) = (Some("local-path".into()), Some(false));
        }
        status_of(&observation, &mut Tracker::default(), None, moment(1))
    };
    assert_eq!(status_with(50).phase.unwrap(), HEALTHY);
    let why = status_with(500).why.unwrap();
    assert!(why.contains("storage class local-path"), "{why}");
}

#[test]
fn a_mistyped_storage_class_is_named() {
    let expected = "storage class missing, which does not exist";
    let mut sim = in_class("missing");
    sim.broken.insert("missing".into());
    sim.settle();
    let reason = &sim.status().nodes[0].reason;
    assert!(reason.contains(expected), "{reason}");

    // With most provisioners, the scheduler complains too.
    let mut observation = sim.observe();
    observation.pod_of(1).waiting_reason =
        "pod has unbound immediate PersistentVolumeClaims".into();
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert!(status.nodes[0].reason.contains(expected), "{status:?}");

    let mut sim = Sim::new(3);
    sim.set_class(Some("missing"));
    sim.settle();
    assert!(headline(&sim).ends_with("the volumes cannot be replaced"));
    assert!(why(&sim).contains("storage class missing"), "{}", why(&sim));
}

#[test]
fn a_preference_that_names_nothing_is_not_healthy() {
    let status_with = |nodes: &[&str], zones: &[&str]| {
        let mut observation = observed(Some(healthy_view()));
        observation.pod_of(1).zone = Some("east".into());
        let policy = &mut observation.cluster.policy;
        policy.nodes = nodes.iter().map(ToString::to_string).collect();
        policy.zones = zones.iter().map(ToString::to_string).collect();
        status_of(&observation, &mut Tracker::default(), None, moment(1))
    };
    for (status, field, given) in [
        (status_with(&["db1", "db-9"], &[]), "nodes", "db1 or db-9"),
        (status_with(&["db-1"], &["est"]), "zones", "est"),
    ] {
        let expected = format!("Pending: correct failover.preference.{field}");
        assert_eq!(status.phase.unwrap(), expected);
        assert!(status.why.unwrap().ends_with(&format!("matches {given}")));
    }
    let status = status_with(&["db-9", "db-1"], &["west", "east"]);
    assert_eq!(status.phase.unwrap(), HEALTHY);
}

#[test]
fn a_held_update_of_a_group_names_its_own_cause() {
    let mut sim = Sim::with_group();
    sim.set_window(false);
    let placement = json!({"nodeSelector": {"region": "eu"}});
    let group = json!({"name": "eu", "instances": 3, "placement": placement});
    sim.set_field("replicaGroups", json!([group]));
    // No image supports this level, so that step is deferred too, and comes first.
    sim.set_field("formatLevel", json!(99));
    sim.settle();
    let first = &sim.status().next[0].action;
    assert!(first.starts_with("raise the format level"), "{first}");
    assert_eq!(
        why(&sim),
        "update db-eu-1, db-eu-2, db-eu-3; waiting for the next maintenance window"
    );
}
