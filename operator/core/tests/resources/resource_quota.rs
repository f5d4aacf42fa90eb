//! Whether a `ResourceQuota` has room for the successor of a pod.

use serde_json::{Value, json};
use standby_operator_core::resources::pod::resource_quota::fits_in_place_of;

fn fits(old: &Value, requested: &str, used: &str, limited: &str) -> bool {
    fits_as(old, old, requested, used, limited)
}

fn fits_as(old: &Value, new: &Value, requested: &str, used: &str, limited: &str) -> bool {
    let refusal = format!(
        "pods \"db-1\" is forbidden: exceeded quota: small, requested: {requested}, used: {used}, \
         limited: {limited}"
    );
    let spec = |pod: &Value| serde_json::from_value(pod.clone()).expect("a pod spec");
    fits_in_place_of(&refusal, &spec(old), &spec(new))
}

#[test]
fn a_successor_may_take_exactly_what_the_old_pod_frees() {
    let resources = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}});
    let node = json!({"name": "node", "resources": resources});
    let sidecar = json!({"name": "sidecar", "restartPolicy": "Always", "resources": resources});
    let init = json!({"name": "init", "resources": {"requests": {"cpu": "500m"}}});
    for (mut old, resource, freed) in [
        (json!({}), "cpu", 100),
        (json!({}), "requests.cpu", 100),
        (json!({}), "limits.cpu", 1_000),
        (json!({}), "count/pods", 1_000),
        (json!({}), "requests.example.org/gpu", 0),
        (json!({"initContainers": [sidecar]}), "cpu", 200),
        (json!({"initContainers": [init, sidecar]}), "cpu", 500),
        (json!({"initContainers": [sidecar, init]}), "cpu", 600),
        (json!({"overhead": {"cpu": "50m"}}), "cpu", 150),
        (
            json!({"resources": {"requests": {"cpu": "2"}}}),
            "cpu",
            2_000,
        ),
    ] {
        old["containers"] = json!([node]);
        let all = format!("pods=3,{resource}=3");
        let admits = |amount| fits(&old, &format!("pods=1,{resource}={amount}m"), &all, &all);
        assert!(admits(freed) && !admits(freed + 1), "{resource} of {old}");
    }
}

#[test]
fn unreadable_amounts_do_not_stop_an_update() {
    assert!(fits(&json!({"containers": []}), "cpu=1", "cpu=much", ""));
}

#[test]
fn a_pod_frees_nothing_in_a_quota_whose_scope_may_exclude_it() {
    let pod = |class: Option<&str>, cpu: Option<&str>| {
        let resources = cpu.map(|cpu| json!({"requests": {"cpu": cpu}}));
        json!({"priorityClassName": class, "containers": [{"name": "node", "resources": resources}]})
    };
    let cpu = Some("100m");
    for (old, new, is_freed) in [
        (pod(Some("high"), cpu), pod(Some("high"), Some("1")), true),
        (pod(None, None), pod(None, None), true),
        // Admission has yet to add the default class and a LimitRange's requests.
        (pod(Some("default"), cpu), pod(None, None), true),
        (pod(None, cpu), pod(Some("high"), cpu), false),
        (pod(Some("low"), cpu), pod(Some("high"), cpu), false),
        (pod(None, None), pod(None, cpu), false),
    ] {
        let fits = fits_as(&old, &new, "pods=1", "pods=1", "pods=1");
        assert_eq!(fits, is_freed, "{old} to {new}");
    }
}
