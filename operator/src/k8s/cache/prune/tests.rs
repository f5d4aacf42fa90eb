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

#[test]
fn pod_keeps_the_state_of_its_containers_and_the_image_of_its_spec() {
    let kept = json!({"name": "node", "containerID": "containerd://2", "image": "node:1", "imageID": "",
        "ready": true, "restartCount": 1, "state": {"running": {}},
        "lastState": {"terminated": {"exitCode": 1, "containerID": "containerd://1"}}});
    let mut reported = kept.clone();
    reported["image"] = json!("standby-node:dev");
    reported["allocatedResources"] = json!({"cpu": "100m"});
    let pod = json!({"spec": {"containers": [{"name": "node", "image": "node:1"}]},
        "status": {"containerStatuses": [reported]}});
    let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
    pod.prune();
    assert_eq!(json!(pod.status), json!({"containerStatuses": [kept]}));
}

#[test]
fn only_a_read_write_slice_keeps_its_cluster() {
    let pruned = |access, family| {
        let labels = json!({names::LABEL_CLUSTER: "db", "team": "shop"});
        let name = endpoint_slice::name("db", access, family);
        let slice = json!({"addressType": "IPv4", "endpoints": [],
            "metadata": {"name": name, "resourceVersion": "7", "labels": labels}});
        let mut slice: EndpointSlice = serde_json::from_value(slice).expect("a slice");
        slice.prune();
        assert_eq!(slice.resource_version().as_deref(), Some("7"));
        json!(slice.metadata.labels)
    };
    for family in [Family::V4, Family::V6] {
        let labels = pruned(Access::ReadWrite, family);
        assert_eq!(labels, json!({names::LABEL_CLUSTER: "db"}));
        assert_eq!(pruned(Access::ReadOnly, family), json!(null));
    }
}

#[test]
fn every_kind_keeps_the_version_from_which_its_watch_continues() {
    fn version<K: Prune>() -> Option<String> {
        let object = json!({"metadata": {"name": "db", "resourceVersion": "7"}});
        let mut object: K = serde_json::from_value(object).expect("an object");
        object.prune();
        object.resource_version()
    }
    let versions = [
        version::<DaemonSet>(),
        version::<EndpointSlice>(),
        version::<Node>(),
        version::<PersistentVolumeClaim>(),
        version::<Pod>(),
        version::<Service>(),
    ];
    assert_eq!(json!(versions), json!(vec!["7"; 6]));
}

#[test]
fn a_cached_host_shows_whether_it_is_in_a_cloud() {
    for (id, expected) in [
        (Some("aws:///eu-west-1a/i-0123"), true),
        (Some("hcloud://42"), true),
        (Some("kind://docker/standby/standby-control-plane"), false),
        (Some("k3s://laptop"), false),
        (None, false),
    ] {
        let host = json!({"spec": {"providerID": id}});
        let mut host: Node = serde_json::from_value(host).expect("a host");
        host.prune();
        assert_eq!(
            standby_operator_core::observe::host::is_in_cloud(&host),
            expected,
            "{id:?}"
        );
    }
}
