//! Tests of deriving facts from Kubernetes objects.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeSelector, Taint, Toleration};
use serde_json::json;
use standby_api::StandbyCluster;

use super::*;
use crate::observe::host::cordoned;
use crate::resources::pod::tolerates;
use crate::spec::validate::{Settings, ValidatedCluster, validate};

#[test]
fn pvc_of_an_earlier_resource_counts_as_terminating() {
    let pvc: PersistentVolumeClaim = serde_json::from_value(json!({
        "metadata": {"name": "db-1", "uid": "c", "ownerReferences": [
            {"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster", "name": "db",
             "uid": "old"}
        ]}
    }))
    .expect("a PVC");
    let facts = pvc_facts(&pvc, "new", &Volumes::default());
    assert!(facts.deleting && !facts.owned);
    let facts = pvc_facts(&pvc, "old", &Volumes::default());
    assert!(!facts.deleting && facts.owned);
}

#[test]
fn recorded_cluster_id_takes_precedence_over_pvcs() {
    let pvc = |serial: u32, id: &str| -> Arc<PersistentVolumeClaim> {
        let pvc = json!({"metadata": {"name": format!("db-{serial}"),
            "annotations": {"standby.dev/cluster-id": id}}});
        Arc::new(serde_json::from_value(pvc).expect("a PVC"))
    };
    let view = |owner: &str| -> StandbyView {
        serde_json::from_value(json!({
            "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyView",
            "metadata": {"name": "db", "ownerReferences": [
                {"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster", "name": "db",
                 "uid": owner}
            ]},
            "spec": {"clusterId": "kept", "epoch": 1, "primary": "db-1/00000000000000a1",
                "synchronous": [], "complete": ["db-1/00000000000000a1"], "alone": false}
        }))
        .expect("a view")
    };
    let pvcs = [pvc(1, "kept"), pvc(2, "another")];
    let id = |view: Option<&_>, pvcs: &[_]| adopted_id(view, pvcs, "db", "new").map(|id| id.0);
    assert_eq!(id(Some(&view("new")), &pvcs).as_deref(), Some("kept"));
    // A view owned by an earlier resource with this name is ignored.
    assert_eq!(id(Some(&view("old")), &pvcs), None);
    assert_eq!(id(None, &pvcs[1..]).as_deref(), Some("another"));
}

fn pod(state: &serde_json::Value, last: &serde_json::Value) -> Pod {
    serde_json::from_value(json!({
        "metadata": {"name": "db-1", "uid": "u"},
        "status": {"phase": "Running", "podIP": "10.0.0.1", "containerStatuses": [{
            "name": CONTAINER, "image": "i", "imageID": "", "ready": false, "restartCount": 1,
            "containerID": "containerd://two", "state": state, "lastState": last
        }]}
    }))
    .expect("a pod")
}

#[test]
fn dual_stack_pod_has_both_addresses_and_counts_as_adopted_once_it_lacked_an_owner() {
    let facts = |metadata: serde_json::Value| {
        let status = json!({"podIP": "fd00::1", "podIPs": [{"ip": "fd00::1"}, {"ip": "10.0.0.1"}]});
        let pod = serde_json::from_value(json!({"metadata": metadata, "status": status}));
        pod_facts(&pod.expect("a pod"), &mut FirstSeen::default(), Micros(0))
    };
    let owners = json!([{"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "name": "db", "uid": "new"}]);
    let owned = facts(json!({"ownerReferences": owners}));
    assert_eq!(owned.ip.as_deref(), Some("fd00::1"));
    assert_eq!(owned.secondary_ip.as_deref(), Some("10.0.0.1"));
    assert!(!owned.adopted);
    assert!(facts(json!({})).adopted);
    let marked = json!({names::ANNOTATION_ADOPTED: "true"});
    assert!(facts(json!({"ownerReferences": owners, "annotations": marked})).adopted);
}

#[test]
fn container_in_crash_loop_backoff_has_exited() {
    let exited = json!({"terminated": {"exitCode": 137, "reason": "Error",
        "containerID": "containerd://one"}});
    let facts = container(&pod(
        &json!({"waiting": {"reason": "CrashLoopBackOff"}}),
        &exited,
    ));
    assert!(facts.exited);
    assert_eq!(facts.exit_reason, "Error, exit code 137");
    assert!(facts.terminated.contains("containerd://one"));
}

#[test]
fn last_log_message_is_read_from_the_termination_message() {
    let message = |log: &str| {
        let exited = json!({"terminated": {"exitCode": 1, "message": log}});
        container(&pod(&exited, &json!({}))).termination_message
    };
    let log = "{\"level\":\"INFO\",\"message\":\"hello\"}\n{\"level\":\"ERROR\",\"message\":\"no disk\"}\n";
    assert_eq!(message(log), "no disk");
    let fatal = r#"{"message":"fatal error","what":"syncing","error":"Read-only file system"}"#;
    assert_eq!(
        message(fatal),
        "fatal error: syncing: Read-only file system"
    );
    assert_eq!(message("killed\n"), "killed");
    assert_eq!(message(""), "");
    let error = "error: invalid value 'zeo' for '--interface <INTERFACE>'";
    let hints = "  [possible values: etcd]\n\nFor more information, try '--help'.\n";
    assert_eq!(message(&format!("{error}\n{hints}")), error);
}

#[test]
fn restarted_container_is_running_and_its_predecessor_terminated() {
    let exited = json!({"terminated": {"exitCode": 137, "containerID": "containerd://one"}});
    let running = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});
    let facts = container(&pod(&running, &exited));
    assert!(!facts.exited);
    assert_eq!(facts.running.as_deref(), Some("containerd://two"));
    assert!(facts.terminated.contains("containerd://one"));
}

#[test]
fn container_being_created_has_not_exited() {
    let waiting = json!({"waiting": {"reason": "ContainerCreating"}});
    assert!(!container(&pod(&waiting, &json!({}))).exited);
}

fn host(spec: &serde_json::Value) -> Node {
    serde_json::from_value(json!({"metadata": {"name": "h"}, "spec": spec})).expect("a host")
}

#[test]
fn host_about_to_be_drained_counts_as_cordoned() {
    for spec in [
        json!({"unschedulable": true}),
        json!({"taints": [{"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}]}),
        json!({"taints": [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]}),
    ] {
        assert!(cordoned(&host(&spec)), "{spec}");
    }
    for spec in [
        json!({}),
        json!({"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}]}),
    ] {
        assert!(!cordoned(&host(&spec)), "{spec}");
    }
}

#[test]
fn a_host_expires_only_once_karpenter_deletes_it() {
    let tainted = json!({"taints": [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]});
    let deleted = |spec| {
        let metadata = json!({"name": "h", "deletionTimestamp": "2026-01-01T00:00:00Z"});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    };
    assert!(!is_expiring(&host(&tainted)));
    assert!(is_expiring(&deleted(&tainted)));
    assert!(!is_expiring(&deleted(&json!({"unschedulable": true}))));
}

#[test]
fn karpenter_skips_a_pod_that_tolerates_its_taint() {
    let other = host(&json!({}));
    let mut managed = other.clone();
    let labels = managed.labels_mut();
    labels.insert("karpenter.sh/nodepool".into(), "default".into());
    for (toleration, is_skipped) in [
        (json!({"operator": "Exists"}), true),
        (json!({"operator": "Exists", "effect": "NoSchedule"}), true),
        (json!({"key": "karpenter.sh/disrupted"}), true),
        (
            json!({"key": "karpenter.sh/disruption", "value": "disrupting"}),
            true,
        ),
        (json!({"operator": "Exists", "effect": "NoExecute"}), false),
        (json!({"key": "dedicated", "operator": "Exists"}), false),
    ] {
        let all: [Toleration; 1] = [serde_json::from_value(toleration).unwrap()];
        assert_eq!(skips_drain(&managed, &all), is_skipped, "{all:?}");
        assert!(!skips_drain(&other, &all));
    }
}

#[test]
fn host_is_not_cordoned_for_pods_that_tolerate_it() {
    let everything = Toleration {
        operator: Some("Exists".into()),
        ..Toleration::default()
    };
    let drained = host(&json!({"unschedulable": true}));
    assert!(!cordons(&drained, &[everything]));
}

#[test]
fn tolerations_match_as_in_the_scheduler() {
    let taint = |value: &str| Taint {
        key: "disk".into(),
        value: Some(value.into()),
        effect: "NoSchedule".into(),
        time_added: None,
    };
    let toleration = |all: serde_json::Value| -> Toleration {
        serde_json::from_value(all).expect("a toleration")
    };
    for good in [
        json!({"operator": "Exists"}),
        json!({"key": "disk", "operator": "Exists"}),
        json!({"key": "disk", "value": "fast"}),
        json!({"key": "disk", "value": "fast", "effect": "NoSchedule"}),
    ] {
        assert!(
            tolerates(&toleration(good.clone()), &taint("fast")),
            "{good}"
        );
    }
    for bad in [
        json!({"key": "disk", "value": "slow"}),
        json!({"key": "other", "operator": "Exists"}),
        json!({"key": "disk", "value": "fast", "effect": "NoExecute"}),
        json!({}),
    ] {
        assert!(
            !tolerates(&toleration(bad.clone()), &taint("fast")),
            "{bad}"
        );
    }
}

#[test]
fn waiting_reason_is_copied_from_kubernetes() {
    let pull = json!({"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}});
    assert_eq!(
        waiting_reason(&pod(&pull, &json!({}))),
        "ImagePullBackOff: no such image"
    );
    let creating = json!({"waiting": {"reason": "ContainerCreating"}});
    assert_eq!(waiting_reason(&pod(&creating, &json!({}))), "");
    let unschedulable: Pod = serde_json::from_value(json!({"status": {"conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
         "message": "0/3 nodes are available"}
    ]}}))
    .expect("a pod");
    assert_eq!(
        waiting_reason(&unschedulable),
        "Unschedulable: 0/3 nodes are available"
    );
}

#[test]
fn pvc_facts_include_size_expandability_and_loss() {
    let pvc: PersistentVolumeClaim = serde_json::from_value(json!({
        "metadata": {"name": "db-1", "uid": "c", "annotations": {"standby.dev/storage-class": "ssd"}},
        "spec": {"storageClassName": "fast", "resources": {"requests": {"storage": "2Gi"}}},
        "status": {"phase": "Lost", "capacity": {"storage": "1Gi"}, "conditions": [
            {"type": "FileSystemResizePending", "status": "True",
             "lastTransitionTime": "2026-01-01T00:00:00Z"}
        ]}
    }))
    .expect("a PVC");
    let mut volumes = Volumes::default();
    let facts = pvc_facts(&pvc, "", &volumes);
    assert_eq!((facts.requested_bytes, facts.expandable), (2 << 30, None));
    assert_eq!(facts.capacity_bytes, 1 << 30);
    let lacks =
        [Some("fast"), Some("ssd"), None, Some("hdd")].map(|class| facts.lacks_class(class));
    assert_eq!(lacks, [false, false, false, true]);
    let mut adopted = pvc.clone();
    adopted.metadata.annotations = None;
    assert!(pvc_facts(&adopted, "", &volumes).class_unrecorded);
    let grown = "2026-01-01T00:00:00Z".parse().expect("a time");
    assert!(facts.lost && facts.resize_pending_since == Some(grown));
    volumes.expandable.insert("fast".into(), Some(true));
    assert_eq!(pvc_facts(&pvc, "", &volumes).expandable, Some(true));
    let manual = PersistentVolumeClaim::default();
    assert_eq!(pvc_facts(&manual, "", &volumes).expandable, Some(false));
}

#[test]
fn pod_is_unprepared_only_while_a_ready_host_reports_it() {
    let mut seen = FirstSeen::default();
    let at = Micros::from_millis;
    let mut sandbox_pending = |host, status: &str, millis| {
        let pod = json!({"metadata": {"uid": "u"},
            "status": {"conditions": [{"type": "PodReadyToStartContainers", "status": status}]}});
        let pod = serde_json::from_value(pod).expect("a pod");
        sandbox_pending_since(&pod, host, &mut seen, at(millis))
    };
    assert_eq!(sandbox_pending(HostFacts::Unknown, "False", 1), None);
    assert_eq!(sandbox_pending(HostFacts::Ready, "False", 2), Some(at(2)));
    assert_eq!(sandbox_pending(HostFacts::Ready, "False", 3), Some(at(2)));
    assert_eq!(sandbox_pending(HostFacts::Ready, "True", 4), None);
    assert_eq!(sandbox_pending(HostFacts::Ready, "False", 5), Some(at(5)));
    assert_eq!(
        sandbox_pending(HostFacts::NotReady(at(6)), "False", 6),
        None
    );
}

#[test]
fn deleted_pods_are_dropped() {
    let mut seen = FirstSeen::default();
    let at = |millis| Micros::from_millis(millis);
    seen.since("pod/one".into(), at(1));
    seen.since("deleting/two".into(), at(1));
    seen.since("away/host".into(), at(1));
    seen.retain_objects(&["one"].into());
    assert_eq!(seen.since("pod/one".into(), at(9)), at(1));
    assert_eq!(seen.since("deleting/two".into(), at(9)), at(9));
    assert_eq!(seen.since("away/host".into(), at(9)), at(1));
}

#[test]
fn first_seen_time_resets_when_the_condition_clears() {
    let mut seen = FirstSeen::default();
    let at = |millis| Micros::from_millis(millis);
    assert_eq!(
        host_facts(Some("h"), None, &mut seen, at(1)),
        HostFacts::Gone(at(1))
    );
    assert_eq!(
        host_facts(Some("h"), None, &mut seen, at(9)),
        HostFacts::Gone(at(1))
    );
    assert_eq!(
        host_facts(Some("h"), Some(&Node::default()), &mut seen, at(9)),
        HostFacts::Ready
    );
    assert_eq!(
        host_facts(Some("h"), None, &mut seen, at(10)),
        HostFacts::Gone(at(10))
    );
}

fn one_node_per_host() -> Arc<ValidatedCluster> {
    let cluster: StandbyCluster = serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "u", "generation": 1},
        "spec": {"storage": {"size": "1Gi"}, "placement": {"spread": {"hosts": "Required"}}}
    }))
    .expect("a cluster");
    let settings = Settings {
        node_image: "node:1".into(),
        operator_namespace: "operators".into(),
        version: "0.1.0".into(),
        ..Settings::default()
    };
    Arc::new(validate(&cluster, &settings, None).expect("a valid cluster"))
}

#[test]
fn pod_can_leave_a_cordoned_host_only_if_its_volume_fits_elsewhere() {
    let host = |name: &str, zone: &str| -> Arc<Node> {
        let host = json!({"metadata": {"name": name, "labels": {"zone": zone}}});
        Arc::new(serde_json::from_value(host).expect("a host"))
    };
    let all = [host("h1", "a"), host("h2", "b"), host("h3", "b")];
    let zone: NodeSelector = serde_json::from_value(json!({"nodeSelectorTerms": [
        {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}]}))
    .expect("a selector");
    let mut volumes = Volumes::default();
    volumes.set_affinity("anywhere".into(), None);
    volumes.set_affinity("zonal".into(), Some(zone));
    // Only the first pod is on a cordoned host.
    let could_leave = |volume: &str, hosts: &[Arc<Node>]| {
        let node = |on: &str, cordoned| {
            let mut facts = NodeFacts::default();
            facts.pvc.get_or_insert_default().volume = Some(volume.into());
            let pod = facts.pod.get_or_insert_default();
            (pod.host, pod.cordoned) = (Some(on.into()), cordoned);
            facts
        };
        let mut nodes: BTreeMap<String, NodeFacts> = [
            ("db-1".into(), node("h1", true)),
            ("db-2".into(), node("h2", false)),
        ]
        .into();
        mark_movable(
            || hosts.to_vec(),
            &volumes,
            &one_node_per_host(),
            &mut nodes,
        );
        let pvc = nodes["db-1"].pvc.as_ref();
        pvc.expect("has a PVC").schedulable_elsewhere
    };
    assert!(could_leave("anywhere", &all));
    assert!(!could_leave("zonal", &all), "no other host is in its zone");
    assert!(
        !could_leave("anywhere", &all[..2]),
        "the other host already runs a node"
    );
    assert!(!could_leave("not looked up yet", &all));
}

#[test]
fn a_local_copy_on_a_shared_host_can_move_only_to_an_eligible_host() {
    let estimate = |other: Value, cluster: &ValidatedCluster| {
        let mut facts = NodeFacts::default();
        facts.pvc.get_or_insert_default().bound_to_host = Some("h1".into());
        facts.pod.get_or_insert_default().host = Some("h1".into());
        let mut nodes = [("db-1".into(), facts.clone()), ("db-2".into(), facts)].into();
        let labels = json!({"disk": "ssd", "kubernetes.io/arch": "amd64"});
        let mut hosts =
            ["h1", "h2"].map(|name| json!({"metadata": {"name": name, "labels": labels}}));
        json_patch::merge(&mut hosts[1], &other);
        let hosts = hosts.map(|host| Arc::new(serde_json::from_value(host).expect("a host")));
        mark_movable(|| hosts.to_vec(), &Volumes::default(), cluster, &mut nodes);
        let pvc = nodes["db-2"].pvc.as_ref().expect("has a PVC");
        (pvc.schedulable_elsewhere, pvc.eligible_hosts)
    };
    let mut cluster = Arc::unwrap_or_clone(one_node_per_host());
    cluster.pod.placement.node_selector = [("disk".to_owned(), "ssd".to_owned())].into();
    cluster.pod.architecture = Some("amd64".into());
    assert_eq!(estimate(json!({}), &cluster), (true, 2));
    for other in [
        json!({"spec": {"unschedulable": true}}),
        json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}),
        json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}}),
        json!({"metadata": {"labels": {"disk": "hdd"}}}),
        json!({"metadata": {"labels": {"kubernetes.io/arch": "arm64"}}}),
    ] {
        assert_eq!(estimate(other.clone(), &cluster), (false, 1), "{other}");
    }
    cluster.pod.placement.spread.hosts = standby_api::SpreadPolicy::Preferred;
    assert_eq!(estimate(json!({}), &cluster).1, 0);
}

#[test]
fn retained_pvc_of_a_group_gives_its_id_only_if_it_may_take_over() {
    for (component, expected) in [("node", Some("kept")), ("replica", None)] {
        let pvc = json!({"metadata": {"name": "db-eu-1",
            "labels": {"app.kubernetes.io/component": component},
            "annotations": {names::ANNOTATION_CLUSTER_ID: "kept"}}});
        let pvcs = [Arc::new(serde_json::from_value(pvc).expect("a PVC"))];
        let id = adopted_id(None, &pvcs, "db", "new");
        assert_eq!(id.as_ref().map(|id| id.0.as_str()), expected);
    }
}
