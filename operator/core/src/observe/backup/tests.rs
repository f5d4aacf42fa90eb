use serde_json::{Value, json};

use super::*;

fn pod(container: &Value) -> Pod {
    let mut container = container.clone();
    for (field, value) in [
        ("name", json!(CONTAINER)),
        ("image", json!("")),
        ("imageID", json!("")),
        ("ready", json!(false)),
        ("restartCount", json!(1)),
    ] {
        container[field] = value;
    }
    let owner = json!({"apiVersion": "", "kind": "StandbyCluster", "name": "db", "uid": "c0ffee"});
    let pod = json!({
        "metadata": {"annotations": {ANNOTATION_SUBJECT: "pvc-1"}, "ownerReferences": [owner]},
        "status": {"containerStatuses": [container]},
    });
    serde_json::from_value(pod).expect("a pod")
}

fn terminated(code: i32, reason: &str) -> Value {
    let message = json!({"reason": reason, "message": "text"}).to_string();
    json!({"terminated": {"exitCode": code, "message": message}})
}

#[test]
fn failure_stays_known_while_the_container_is_restarted() {
    for state in [json!({"waiting": {}}), json!({"running": {}})] {
        let pod = pod(&json!({"state": state, "lastState": terminated(1, "WrongKey")}));
        let exit = task_pod(&pod, "c0ffee").exit.expect("an exit");
        assert_eq!((exit.succeeded, exit.reason.as_str()), (false, "WrongKey"));
    }
}

#[test]
fn success_replaces_a_failure_but_counts_only_for_the_cluster_that_owns_the_pod() {
    let states =
        json!({"state": terminated(0, "Restored"), "lastState": terminated(1, "WrongKey")});
    let ours = task_pod(&pod(&states), "c0ffee");
    assert!(ours.exit.is_some_and(|exit| exit.succeeded));
    assert_eq!(ours.subject.as_deref(), Some("pvc-1"));
    let left_over = task_pod(&pod(&states), "a later cluster");
    assert_eq!((left_over.exit, left_over.subject), (None, None));
}
