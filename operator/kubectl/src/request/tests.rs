//! Checks the patch or refusal that each request produces, and when `--wait` completes.

use serde_json::{Value, json};
use standby_api::{OrderOutcome, StandbyCluster};

use super::*;

/// A minimal healthy cluster with `changes` merged in.
fn cluster(changes: &Value) -> StandbyCluster {
    let node = |name: &str, role: &str, promotable: bool| {
        json!({"name": name, "role": role, "healthy": true, "reason": "healthy",
            "promotable": promotable, "promotableReason": "test reason"})
    };
    let mut cluster = json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "generation": 1,
            "resourceVersion": "41"},
        "spec": {"storage": {"size": "1Gi"}},
        "status": {
            "observedGeneration": 1, "epoch": 7, "primary": "db-1", "synchronous": ["db-2"],
            "phase": "Cluster in healthy state", "replicas": 3,
            "nodes": [node("db-1", "primary", true), node("db-2", "synchronous", true),
                node("db-3", "replica", false)],
        },
    });
    json_patch::merge(&mut cluster, changes);
    serde_json::from_value(cluster).expect("a cluster")
}

fn healthy() -> StandbyCluster {
    cluster(&json!({}))
}

fn annotated(annotations: &Value) -> StandbyCluster {
    cluster(&json!({"metadata": {"annotations": annotations}}))
}

/// Both in-sync nodes are lost, and only a lagging replica is left.
fn only_lagging_replica_left() -> StandbyCluster {
    cluster(&json!({"status": {
        "options": [{"action": "acceptDataLoss", "node": "db-3", "losesUpTo": 120_433, "epoch": 7,
            "cost": "loses up to 33 writes: 120401 to 120433"}],
    }}))
}

fn annotations(change: &Change) -> Value {
    change.patch(Some("41")).expect("a patch")["metadata"]["annotations"].clone()
}

fn fence_request(nodes: &[&str], stop_writes: bool) -> Request {
    Request::Fence {
        nodes: nodes.iter().map(ToString::to_string).collect(),
        stop_writes,
    }
}

fn forced_promotion(loses_up_to: i64, confirm: &str) -> Request {
    let approval = Approval {
        confirm: confirm.into(),
        by: "ada".into(),
        reason: "rack 4 burnt".into(),
    };
    Request::Promote {
        node: "db-3".into(),
        loss: Some(DataLossApproval {
            approval,
            loses_up_to,
        }),
    }
}

fn refusal(result: Result<Change>) -> String {
    match result {
        Err(error) => error.to_string(),
        Ok(change) => panic!("expected a refusal, got {change:?}"),
    }
}

#[test]
fn switchover_names_the_observed_epoch() {
    let change = change(
        &healthy(),
        &Request::Switchover {
            to: Some("db-2".into()),
        },
    )
    .unwrap();
    let patch = change.patch(Some("41")).unwrap();
    assert_eq!(
        patch,
        json!({"metadata": {"resourceVersion": "41",
            "annotations": {"standby.dev/switchover": "db-2@7"}}})
    );
    assert!(change.notes.is_empty());
}

#[test]
fn switchover_without_a_target_requests_any() {
    let change = change(&healthy(), &Request::Switchover { to: None }).unwrap();
    assert_eq!(
        annotations(&change),
        json!({"standby.dev/switchover": "any@7"})
    );
}

#[test]
fn switchover_to_a_lagging_node_is_submitted_with_a_note() {
    let change = change(
        &healthy(),
        &Request::Switchover {
            to: Some("db-3".into()),
        },
    )
    .unwrap();
    assert_eq!(
        annotations(&change),
        json!({"standby.dev/switchover": "db-3@7"})
    );
    assert_eq!(change.notes.len(), 1);
}

#[test]
fn a_switchover_to_the_primary_changes_nothing() {
    let change = change(
        &healthy(),
        &Request::Switchover {
            to: Some("db-1".into()),
        },
    )
    .unwrap();
    assert_eq!(change.patch(Some("41")), None);
}

#[test]
fn unknown_node_error_lists_the_existing_nodes() {
    let request = Request::Switchover {
        to: Some("db-9".into()),
    };
    let error = change(&healthy(), &request).unwrap_err();
    assert_eq!(error.exit_code(), 3);
    assert_eq!(error.hint().unwrap(), "its nodes are db-1, db-2, db-3");
}

#[test]
fn paused_or_hibernated_cluster_refuses_a_switchover() {
    let request = Request::Switchover { to: None };
    let paused = annotated(&json!({"standby.dev/paused": "true"}));
    assert!(refusal(change(&paused, &request)).contains("paused"));
    let hibernated = cluster(&json!({"spec": {"hibernated": true}}));
    assert!(refusal(change(&hibernated, &request)).contains("hibernated"));
}

#[test]
fn in_sync_node_is_promoted_without_approval() {
    let request = Request::Promote {
        node: "db-2".into(),
        loss: None,
    };
    let change = change(&healthy(), &request).unwrap();
    assert_eq!(
        annotations(&change),
        json!({"standby.dev/promote": "db-2@7"})
    );
}

#[test]
fn promote_suggests_a_switchover_while_the_primary_is_available() {
    let works = cluster(&json!({"status": {"conditions": [
        {"type": "Available", "status": "True", "reason": "AcceptsWrites", "message": "",
            "lastTransitionTime": "2026-11-21T12:00:00Z"},
    ]}}));
    let request = Request::Promote {
        node: "db-2".into(),
        loss: None,
    };
    let error = change(&works, &request).unwrap_err();
    let hint = error.hint().unwrap();
    assert!(hint.ends_with("switchover db --to db-2"), "{hint}");
}

#[test]
fn promoting_a_lagging_node_is_refused_with_the_cost_and_the_command() {
    let request = Request::Promote {
        node: "db-3".into(),
        loss: None,
    };
    let error = change(&only_lagging_replica_left(), &request).unwrap_err();
    assert!(error.to_string().contains("33 writes"), "{error}");
    assert_eq!(
        error.hint().unwrap(),
        "to accept the loss, run: kubectl standby promote shop/db db-3 --accept-data-loss \
         --loses-up-to 120433 --cluster shop/db --reason TEXT"
    );
}

#[test]
fn approval_with_too_low_an_index_is_refused() {
    let text = refusal(change(
        &only_lagging_replica_left(),
        &forced_promotion(120_432, "shop/db"),
    ));
    assert!(text.contains("at least 120433, was 120432"), "{text}");
}

#[test]
fn approval_for_another_cluster_is_refused() {
    let text = refusal(change(
        &only_lagging_replica_left(),
        &forced_promotion(120_433, "shop/other"),
    ));
    assert!(text.contains("shop/db, was shop/other"), "{text}");
}

#[test]
fn approval_records_user_reason_index_and_cluster() {
    let change = change(
        &only_lagging_replica_left(),
        &forced_promotion(120_433, "shop/db"),
    )
    .unwrap();
    let value = &annotations(&change)["standby.dev/accept-data-loss"];
    let value: Value = serde_json::from_str(value.as_str().unwrap()).unwrap();
    assert_eq!(
        value,
        json!({"cluster": "shop/db", "epoch": 7, "node": "db-3", "losesUpTo": 120_433,
            "by": "ada", "why": "rack 4 burnt"})
    );
    assert_eq!(change.notes[0], "loses up to 33 writes: 120401 to 120433");
}

#[test]
fn forced_promotion_is_refused_unless_needed_and_offered() {
    let promotable = cluster(&json!({"status": {"nodes": [
        {"name": "db-3", "role": "replica", "healthy": true, "reason": "", "promotable": true,
            "promotableReason": ""},
    ]}}));
    let text = refusal(change(&promotable, &forced_promotion(9, "shop/db")));
    assert!(text.contains("can be promoted without data loss"), "{text}");
    let text = refusal(change(&healthy(), &forced_promotion(9, "shop/db")));
    assert!(text.contains("does not offer"), "{text}");
}

#[test]
fn a_view_is_recovered_only_when_one_was_lost() {
    let approval = Approval {
        confirm: "shop/db".into(),
        by: "ada".into(),
        reason: "db-2 is gone".into(),
    };
    let request = Request::Recover {
        approval,
        loses_up_to: None,
    };
    assert!(refusal(change(&healthy(), &request)).contains("no lost view"));
    let blocked = cluster(&json!({"status": {"epoch": null,
        "options": [{"action": "acceptRecovery", "epoch": 12, "cost": "db-2 is unreachable"}]}}));
    let change = change(&blocked, &request).unwrap();
    let value = &annotations(&change)["standby.dev/accept-recovery"];
    assert_eq!(
        value.as_str().unwrap(),
        r#"{"cluster":"shop/db","epoch":12,"by":"ada","why":"db-2 is gone"}"#
    );
}

#[test]
fn recovery_with_data_loss_needs_a_sufficient_index() {
    let recover = |loses_up_to| Request::Recover {
        approval: Approval {
            confirm: "shop/db".into(),
            by: "ada".into(),
            reason: "all burned".into(),
        },
        loses_up_to,
    };
    let blocked = cluster(&json!({"status": {"epoch": null, "options": [
        {"action": "acceptRecovery", "node": "db-3", "epoch": 12, "losesUpTo": 9, "cost": "LOSES"}]}}));
    for too_little in [None, Some(8)] {
        let text = refusal(change(&blocked, &recover(too_little)));
        assert!(text.contains("--loses-up-to must be at least 9"), "{text}");
    }
    let change = change(&blocked, &recover(Some(9))).unwrap();
    let value = &annotations(&change)["standby.dev/accept-recovery"];
    assert!(
        value.as_str().unwrap().contains(r#""losesUpTo":9"#),
        "{value}"
    );
}

#[test]
fn fence_keeps_already_fenced_nodes() {
    let fenced = annotated(&json!({"standby.dev/fence": "db-3"}));
    let available = |mut cluster: StandbyCluster| {
        cluster.spec.durability = standby_api::Durability::Available;
        cluster
    };
    let change = change(&available(fenced), &fence_request(&["db-2"], false)).unwrap();
    assert_eq!(
        annotations(&change),
        json!({"standby.dev/fence": "db-2,db-3"})
    );
}

#[test]
fn fence_that_stops_writes_needs_the_flag() {
    let request = fence_request(&["db-2", "db-3"], false);
    let text = refusal(change(&healthy(), &request));
    assert!(text.contains("no healthy node would be left"), "{text}");
    let text = refusal(change(&healthy(), &fence_request(&["db-1", "db-2"], false)));
    assert!(text.contains("no standby could take over"), "{text}");
    let forced = change(&healthy(), &fence_request(&["db-1", "db-2"], true)).unwrap();
    assert_eq!(
        annotations(&forced),
        json!({"standby.dev/fence": "db-1,db-2"})
    );
}

#[test]
fn fencing_the_primary_notes_the_switchover() {
    let change = change(&healthy(), &fence_request(&["db-1"], false)).unwrap();
    assert!(
        change.notes[0].contains("a switchover happens first"),
        "{:?}",
        change.notes
    );
}

#[test]
fn unfencing_the_last_node_removes_the_annotation() {
    let fenced = annotated(&json!({"standby.dev/fence": "db-2, db-3"}));
    let one = Request::Unfence {
        nodes: Some(vec!["db-2".into()]),
    };
    let change_one = change(&fenced, &one).unwrap();
    assert_eq!(
        annotations(&change_one),
        json!({"standby.dev/fence": "db-3"})
    );
    let all = change(&fenced, &Request::Unfence { nodes: None }).unwrap();
    assert_eq!(annotations(&all), json!({"standby.dev/fence": null}));
    let nothing = change(&healthy(), &Request::Unfence { nodes: None }).unwrap();
    assert_eq!(nothing.patch(None), None);
}

fn pods() -> Vec<PodIdentity> {
    ["db-1", "db-2", "db-3"]
        .map(|name| PodIdentity {
            name: name.into(),
            uid: format!("uid-{name}"),
        })
        .into()
}

#[test]
fn restart_names_the_current_pod_uids() {
    let nodes = Some(vec!["db-3".into()]);
    let request = Request::Restart {
        nodes,
        pods: pods(),
    };
    let change = change(&healthy(), &request).unwrap();
    assert_eq!(
        annotations(&change),
        json!({"standby.dev/restart": "db-3@uid-db-3"})
    );
}

#[test]
fn restart_keeps_pending_entries() {
    let before = annotated(&json!({"standby.dev/restart": "db-2@uid-db-2,db-3@uid-before"}));
    let nodes = Some(vec!["db-1".into()]);
    let change = change(
        &before,
        &Request::Restart {
            nodes,
            pods: pods(),
        },
    )
    .unwrap();
    assert_eq!(
        annotations(&change),
        json!({"standby.dev/restart": "db-1@uid-db-1,db-2@uid-db-2"})
    );
}

#[test]
fn pausing_twice_changes_nothing() {
    let paused = annotated(&json!({"standby.dev/paused": "true"}));
    assert_eq!(
        change(&paused, &Request::Pause(true)).unwrap().patch(None),
        None
    );
    let resumed = change(&paused, &Request::Pause(false)).unwrap();
    assert_eq!(annotations(&resumed), json!({"standby.dev/paused": null}));
}

#[test]
fn hibernate_patches_the_spec() {
    let change = change(&healthy(), &Request::Hibernate(true)).unwrap();
    assert_eq!(
        change.patch(Some("41")).unwrap(),
        json!({"metadata": {"resourceVersion": "41"}, "spec": {"hibernated": true}})
    );
}

#[test]
fn nodes_must_belong_to_one_cluster() {
    let nodes = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(
        cluster_of(&nodes(&["my-db-2", "my-db-10"])).unwrap(),
        "my-db"
    );
    assert!(cluster_of(&nodes(&["db-1", "other-1"])).is_err());
    assert!(cluster_of(&nodes(&["db"])).is_err());
    assert!(cluster_of(&nodes(&["db-x"])).is_err());
}

fn recorded_outcome(outcome: &str, time: &str) -> Value {
    json!({"order": "switchover", "value": "db-2@7", "outcome": outcome, "reason": "test reason",
        "time": time})
}

fn finished(cluster: &StandbyCluster, before: &[standby_api::OrderStatus]) -> Option<String> {
    let goal = Goal::outcome(names::ANNOTATION_SWITCHOVER, "db-2@7");
    match progress(&goal, before, cluster) {
        Progress::Finished(outcome) => Some(format!("{:?}", outcome.outcome)),
        Progress::Pending(_) => None,
    }
}

#[test]
fn request_finishes_with_the_reported_outcome() {
    let with = |outcomes: &Value| cluster(&json!({"status": {"orders": outcomes}}));
    let time = "2026-11-21T12:00:00Z";
    assert_eq!(finished(&healthy(), &[]), None);
    assert_eq!(
        finished(&with(&json!([recorded_outcome("Accepted", time)])), &[]),
        None
    );
    let done = with(&json!([recorded_outcome("Done", time)]));
    assert_eq!(finished(&done, &[]).as_deref(), Some("Done"));
    let refused = with(&json!([recorded_outcome("Refused", time)]));
    assert_eq!(finished(&refused, &[]).as_deref(), Some("Refused"));
}

#[test]
fn outcome_that_predates_the_request_is_ignored() {
    let old = cluster(
        &json!({"status": {"orders": [recorded_outcome("Refused", "2026-11-21T12:00:00Z")]}}),
    );
    let before = old.status.clone().unwrap().orders;
    assert_eq!(finished(&old, &before), None);
    let new = cluster(
        &json!({"status": {"orders": [recorded_outcome("Refused", "2026-11-21T12:00:09Z")]}}),
    );
    assert_eq!(finished(&new, &before).as_deref(), Some("Refused"));
}

#[test]
fn fence_finishes_when_no_fenced_node_has_a_role() {
    let goal = |node: &str| Goal::Fenced {
        nodes: vec![node.into()],
        value: node.into(),
    };
    let is_finished = |node: &str| {
        matches!(
            progress(&goal(node), &[], &healthy()),
            Progress::Finished(_)
        )
    };
    assert!(is_finished("db-3"));
    assert!(!is_finished("db-2"));
    assert!(!is_finished("db-1"));
}

#[test]
fn hibernate_finishes_when_observed_and_no_pod_is_left() {
    let is_finished = |changes: &Value| {
        let state = progress(&Goal::Hibernated(true), &[], &cluster(changes));
        matches!(state, Progress::Finished(_))
    };
    assert!(!is_finished(&json!({})));
    assert!(!is_finished(
        &json!({"metadata": {"generation": 2}, "status": {"replicas": 0}})
    ));
    assert!(is_finished(&json!({"status": {"replicas": 0}})));
}

#[test]
fn hibernate_ends_with_the_operators_refusal() {
    let message = "spec.hibernated: the volume of db-1 is on a local disk";
    let stalled = json!({"type": "Stalled", "status": "True", "reason": "Invalid",
        "message": message, "lastTransitionTime": "2026-11-21T12:00:00Z"});
    let refused = cluster(&json!({"status": {"conditions": [stalled]}}));
    let Progress::Finished(end) = progress(&Goal::Hibernated(true), &[], &refused) else {
        panic!("the wait goes on");
    };
    assert_eq!(
        (end.outcome, &*end.reason),
        (OrderOutcome::Refused, message)
    );
}

#[test]
fn restart_finishes_when_the_new_pods_are_healthy() {
    let goal = Goal::Restarted {
        value: "db-3@u".into(),
    };
    let mut void = cluster(&json!({"status": {"orders": [
        {"order": "restart", "value": "db-3@u", "outcome": "Void", "reason": "gone",
            "time": "2026-11-21T12:00:00Z"},
    ]}}));
    let mut healthy = |healthy: bool| {
        void.status.as_mut().unwrap().nodes[2].healthy = healthy;
        progress(&goal, &[], &void)
    };
    assert!(matches!(healthy(false), Progress::Pending(_)));
    match healthy(true) {
        Progress::Finished(finished) => {
            assert_eq!(finished.outcome, OrderOutcome::Done);
        }
        Progress::Pending(last) => panic!("still pending: {last}"),
    }
}

#[test]
fn fence_finishes_when_the_primary_steps_down_without_a_successor() {
    let stalled = cluster(&json!({"status": {"conditions": [
        {"type": "Stalled", "status": "True", "reason": "GaveUp", "message": "no successor",
            "lastTransitionTime": "2026-11-21T12:00:00Z"},
    ]}}));
    let goal = Goal::Fenced {
        nodes: vec!["db-1".into()],
        value: "db-1".into(),
    };
    assert!(matches!(
        progress(&goal, &[], &stalled),
        Progress::Finished(_)
    ));
    assert!(matches!(
        progress(&goal, &[], &healthy()),
        Progress::Pending(_)
    ));
}
