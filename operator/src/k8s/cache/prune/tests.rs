use serde_json::json;

use super::*;

#[test]
fn pod_keeps_its_host_and_scheduling_tolerations() {
    let everywhere = json!({"operator": "Exists"});
    let stays = json!({"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"});
    let pod =
        json!({"spec": {"nodeName": "h1", "containers": [], "tolerations": [everywhere, stays]}});
    let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
    pod.prune();
    let spec = pod.spec.expect("has a spec");
    assert_eq!(spec.node_name.as_deref(), Some("h1"));
    assert_eq!(json!(spec.tolerations), json!([everywhere]));
}
