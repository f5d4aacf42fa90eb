//! From objects to facts.

use k8s_openapi::api::core::v1::{NodeSelector, Taint, Toleration};

use std::sync::Arc;

use standby_api::StandbyCluster;
use standby_operator_core::validate::{Settings, ValidatedCluster, validate};

use super::hosts::tolerates;
use super::*;
use serde_json::json;

#[test]
fn a_claim_of_an_earlier_resource_is_about_to_go() {
    let claim: PersistentVolumeClaim = serde_json::from_value(json!({
        "metadata": {"name": "db-1", "uid": "c", "ownerReferences": [
            {"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster", "name": "db",
             "uid": "old"}
        ]}
    }))
    .expect("a claim");
    let facts = claim_facts(&claim, "new", &Volumes::default());
    assert!(facts.deleting && !facts.owned);
    let facts = claim_facts(&claim, "old", &Volumes::default());
    assert!(!facts.deleting && facts.owned);
}

#[test]
fn a_cluster_keeps_the_identity_that_is_recorded_whatever_volumes_there_are() {
    let claim = |serial: u32, id: &str| -> Arc<PersistentVolumeClaim> {
        let claim = json!({"metadata": {"name": format!("db-{serial}"),
            "annotations": {"standby.dev/cluster-id": id}}});
        Arc::new(serde_json::from_value(claim).expect("a claim"))
    };
    let view = |owner: &str| -> DeserializeGuard<StandbyView> {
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
    let claims = [claim(1, "kept"), claim(2, "another")];
    let id = |view: Option<&_>, claims: &[_]| identity(view, claims, "db", "new").map(|id| id.0);
    assert_eq!(id(Some(&view("new")), &claims).as_deref(), Some("kept"));
    // One that goes with an earlier resource of this name says nothing of the new one.
    assert_eq!(id(Some(&view("old")), &claims), None);
    assert_eq!(id(None, &claims[1..]).as_deref(), Some("another"));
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
fn a_container_that_waits_for_its_restart_has_ended() {
    let ended = json!({"terminated": {"exitCode": 137, "reason": "Error",
        "containerID": "containerd://one"}});
    let facts = container(&pod(
        &json!({"waiting": {"reason": "CrashLoopBackOff"}}),
        &ended,
    ));
    assert!(facts.exited);
    assert_eq!(facts.exit_reason, "Error, exit code 137");
    assert!(facts.terminated.contains("containerd://one"));
}

#[test]
fn the_last_words_of_a_node_that_ended_are_read_from_the_end_of_its_log() {
    let said = |log: &str| {
        let ended = json!({"terminated": {"exitCode": 1, "message": log}});
        container(&pod(&ended, &json!({}))).termination_message
    };
    let log = "{\"level\":\"INFO\",\"message\":\"hello\"}\n{\"level\":\"ERROR\",\"message\":\"no disk\"}\n";
    assert_eq!(said(log), "no disk");
    assert_eq!(said("killed\n"), "killed");
    assert_eq!(said(""), "");
}

#[test]
fn a_container_that_runs_again_has_not_ended_but_the_one_before_has() {
    let ended = json!({"terminated": {"exitCode": 137, "containerID": "containerd://one"}});
    let running = json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}});
    let facts = container(&pod(&running, &ended));
    assert!(!facts.exited);
    assert_eq!(facts.running.as_deref(), Some("containerd://two"));
    assert!(facts.terminated.contains("containerd://one"));
}

#[test]
fn a_first_container_that_waits_for_its_image_has_not_ended() {
    let waiting = json!({"waiting": {"reason": "ContainerCreating"}});
    assert!(!container(&pod(&waiting, &json!({}))).exited);
}

fn host(spec: &serde_json::Value) -> Node {
    serde_json::from_value(json!({"metadata": {"name": "h"}, "spec": spec})).expect("a host")
}

#[test]
fn a_host_that_is_about_to_be_emptied_counts_as_cordoned() {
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
fn a_host_is_not_cordoned_for_pods_that_would_come_back_to_it() {
    let everything = Toleration {
        operator: Some("Exists".into()),
        ..Toleration::default()
    };
    let empties = host(&json!({"unschedulable": true}));
    assert!(!hosts::cordons(&empties, &[everything]));
}

#[test]
fn a_taint_is_tolerated_as_the_scheduler_does() {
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
fn why_a_pod_does_not_run_is_taken_over_in_kubernetes_words() {
    let pull = json!({"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}});
    assert_eq!(
        waits(&pod(&pull, &json!({}))),
        "ImagePullBackOff: no such image"
    );
    let creating = json!({"waiting": {"reason": "ContainerCreating"}});
    assert_eq!(waits(&pod(&creating, &json!({}))), "");
    let unplaced: Pod = serde_json::from_value(json!({"status": {"conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
         "message": "0/3 nodes are available"}
    ]}}))
    .expect("a pod");
    assert_eq!(waits(&unplaced), "Unschedulable: 0/3 nodes are available");
}

#[test]
fn a_claim_says_how_large_it_is_whether_it_can_grow_and_whether_it_is_lost() {
    let claim: PersistentVolumeClaim = serde_json::from_value(json!({
        "metadata": {"name": "db-1", "uid": "c"},
        "spec": {"storageClassName": "fast", "resources": {"requests": {"storage": "2Gi"}}},
        "status": {"phase": "Lost", "conditions": [
            {"type": "FileSystemResizePending", "status": "True",
             "lastTransitionTime": "2026-01-01T00:00:00Z"}
        ]}
    }))
    .expect("a claim");
    let mut volumes = Volumes::default();
    let facts = claim_facts(&claim, "", &volumes);
    assert_eq!((facts.requested_bytes, facts.expandable), (2 << 30, None));
    let grown = "2026-01-01T00:00:00Z".parse().expect("a time");
    assert!(facts.lost && facts.resize_pending_since == Some(grown));
    volumes.expandable.insert("fast".into(), true);
    assert_eq!(claim_facts(&claim, "", &volumes).expandable, Some(true));
    let by_hand = PersistentVolumeClaim::default();
    assert_eq!(claim_facts(&by_hand, "", &volumes).expandable, Some(false));
}

#[test]
fn a_pod_is_unprepared_from_the_moment_a_ready_host_says_so_until_it_says_otherwise() {
    let mut seen = FirstSeen::default();
    let at = Micros::from_millis;
    let mut unprepared = |host, status: &str, millis| {
        let pod = json!({"metadata": {"uid": "u"},
            "status": {"conditions": [{"type": "PodReadyToStartContainers", "status": status}]}});
        let pod = serde_json::from_value(pod).expect("a pod");
        unprepared_since(&pod, host, &mut seen, at(millis))
    };
    assert_eq!(unprepared(HostFacts::Unknown, "False", 1), None);
    assert_eq!(unprepared(HostFacts::Ready, "False", 2), Some(at(2)));
    assert_eq!(unprepared(HostFacts::Ready, "False", 3), Some(at(2)));
    assert_eq!(unprepared(HostFacts::Ready, "True", 4), None);
    assert_eq!(unprepared(HostFacts::Ready, "False", 5), Some(at(5)));
    assert_eq!(unprepared(HostFacts::NotReady(at(6)), "False", 6), None);
}

#[test]
fn pods_that_are_no_more_are_forgotten() {
    let mut seen = FirstSeen::default();
    let at = |millis| Micros::from_millis(millis);
    seen.since("pod/one".into(), at(1));
    seen.since("deleting/two".into(), at(1));
    seen.since("away/host".into(), at(1));
    seen.keep_pods(&["one"].into());
    assert_eq!(seen.since("pod/one".into(), at(9)), at(1));
    assert_eq!(seen.since("deleting/two".into(), at(9)), at(9));
    assert_eq!(seen.since("away/host".into(), at(9)), at(1));
}

#[test]
fn what_was_first_seen_is_timed_until_it_is_over() {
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

fn apart() -> Arc<ValidatedCluster> {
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
    };
    Arc::new(validate(&cluster, &settings, None).expect("a valid cluster"))
}

#[test]
fn a_pod_can_leave_a_cordoned_host_for_one_that_takes_it_and_its_volume() {
    let host = |name: &str, zone: &str| -> Arc<Node> {
        let host = json!({"metadata": {"name": name, "labels": {"zone": zone}}});
        Arc::new(serde_json::from_value(host).expect("a host"))
    };
    let all = [host("h1", "a"), host("h2", "b"), host("h3", "b")];
    let zone: NodeSelector = serde_json::from_value(json!({"nodeSelectorTerms": [
        {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}]}))
    .expect("a selector");
    let mut volumes = Volumes::default();
    volumes.demands("anywhere".into(), None);
    volumes.demands("zonal".into(), Some(zone));
    // Only the first pod is on a host that is cordoned.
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
        note_room(|| hosts.to_vec(), &volumes, &apart(), &mut nodes);
        let claim = nodes["db-1"].pvc.as_ref();
        claim.expect("it has one").schedulable_elsewhere
    };
    assert!(could_leave("anywhere", &all));
    assert!(!could_leave("zonal", &all), "no other host is in its zone");
    assert!(
        !could_leave("anywhere", &all[..2]),
        "the other host has a node already"
    );
    assert!(!could_leave("not looked at yet", &all));
}
