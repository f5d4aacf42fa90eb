//! What `Stalled` says while a cluster takes no writes, and which spec a pod gets then.

use serde_json::{Value, json};

use crate::simulation::{Host, MIB, STEP_MS, Sim};

const NOT_STALLED: &str = "False/Progressing";

/// A new cluster on local volumes, with 24 MiB of data.
fn created(nodes: i32, settings: &Value) -> Sim {
    let mut sim = Sim::with_spec(&json!({"storage": {"size": "2Gi"}}), 5);
    sim.patch(settings);
    sim.scale(nodes);
    sim.local_volumes = true;
    sim.store.data = 24 * MIB;
    sim
}

fn running(nodes: i32, settings: &Value) -> Sim {
    let mut sim = created(nodes, settings);
    assert!(sim.takes_writes(), "{}", sim.text);
    sim.clear_transcript();
    sim
}

fn run_for(sim: &mut Sim, seconds: u64) {
    for _ in 0..seconds * 1_000 / STEP_MS {
        sim.step();
    }
}

#[track_caller]
fn assert_stalled(sim: &Sim, state: &str, phrases: &[&str]) {
    let message = &sim.find_condition("Stalled").message;
    assert_eq!(sim.condition("Stalled"), state, "{message}\n{}", sim.text);
    for phrase in phrases {
        assert!(message.contains(phrase), "{message}\n{}", sim.text);
    }
}

#[track_caller]
fn assert_recovers(sim: &mut Sim) {
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_stalled(sim, NOT_STALLED, &["no manual intervention is needed"]);
}

#[test]
fn a_full_standby_stalls_the_cluster_also_under_a_new_leader() {
    let mut sim = running(2, &json!({}));
    sim.fill_disk("db-2");
    run_for(&mut sim, 30);
    assert_stalled(&sim, NOT_STALLED, &["writes wait", "its disk is full"]);
    run_for(&mut sim, 36);
    let phrases = ["db-2: its disk is full", "raise spec.storage.size"];
    assert_stalled(&sim, "True/NoSynchronousNode", &phrases);
    sim.restart_operator();
    sim.step();
    assert_stalled(&sim, "True/NoSynchronousNode", &phrases);
    sim.patch(&json!({"storage": {"size": "4Gi"}}));
    assert_recovers(&mut sim);
}

#[test]
fn a_primary_that_may_go_alone_does_not_keep_waiting_for_a_full_follower() {
    let mut sim = running(2, &json!({}));
    sim.patch(&json!({"durability": "Available"}));
    sim.fill_disk("db-2");
    run_for(&mut sim, 30);
    sim.clear_transcript();
    run_for(&mut sim, 30);
    assert_eq!(sim.writes.blocked, 0, "{}", sim.text);
}

#[test]
fn a_new_cluster_without_a_host_has_the_schedulers_message_at_once() {
    let mut sim = created(3, &json!({}));
    sim.hosts_lack_cpu = true;
    run_for(&mut sim, 5);
    assert_stalled(&sim, NOT_STALLED, &["Insufficient cpu"]);
    let ready = &sim.find_condition("Ready").message;
    assert!(ready.contains("Insufficient cpu"), "{ready}");
    run_for(&mut sim, 60);
    assert_stalled(&sim, "True/NodesNotHealthy", &["Insufficient cpu"]);
    sim.hosts_lack_cpu = false;
    assert_recovers(&mut sim);
}

#[test]
fn a_pod_that_pulls_its_image_is_advancing_but_not_forever() {
    let mut sim = created(2, &json!({}));
    sim.pull_ms = 400_000;
    run_for(&mut sim, 120);
    assert_stalled(&sim, NOT_STALLED, &["db-1 is starting"]);
    run_for(&mut sim, 190);
    assert_stalled(&sim, "True/NodesNotHealthy", &["kubectl describe pod"]);
}

#[test]
fn full_volumes_that_cannot_expand_get_advice_that_works() {
    for nodes in 1..=3 {
        let mut sim = running(nodes, &json!({}));
        sim.allows_expansion = false;
        sim.store.disk = 2_048 * MIB;
        run_for(&mut sim, 5);
        assert_stalled(&sim, "True/DiskFull", &["raise spec.storage.size"]);
        sim.patch(&json!({"storage": {"size": "4Gi"}}));
        for _ in 0..3 {
            run_for(&mut sim, 66);
            if sim.write().is_some() {
                break;
            }
            let stalled = sim.find_condition("Stalled").clone();
            let advice = stalled.message;
            sim.note(&advice);
            assert_eq!(stalled.status, "True", "{}", sim.text);
            assert!(!advice.contains("raise"), "{}", sim.text);
            if let Some((_, rest)) = advice.split_once("kubectl delete pvc ") {
                sim.delete_pvc(&rest[..4]);
            } else {
                assert!(advice.contains("add a node"), "{}", sim.text);
                sim.edit().instances += 1;
            }
        }
        assert_recovers(&mut sim);
    }
}

/// A full cluster whose volumes must be replaced to get the size of its spec.
fn with_unexpandable_volumes(nodes: i32) -> Sim {
    let mut sim = running(nodes, &json!({}));
    sim.allows_expansion = false;
    sim.store.disk = 2_048 * MIB;
    sim.patch(&json!({"storage": {"size": "4Gi"}}));
    run_for(&mut sim, 66);
    sim
}

#[track_caller]
fn assert_not_advised(sim: &Sim, advice: &str) {
    for kind in ["Available", "Stalled"] {
        let message = &sim.find_condition(kind).message;
        assert!(!message.contains(advice), "{message}\n{}", sim.text);
    }
}

#[test]
fn the_only_copy_is_not_offered_for_deletion() {
    let mut sim = with_unexpandable_volumes(1);
    sim.hosts_lack_cpu = true;
    for (nodes, next_step) in [(3, "kubectl delete pvc db-1"), (2, "add a node")] {
        let mut sim = sim.clone();
        sim.scale(nodes);
        run_for(&mut sim, 66);
        assert_not_advised(&sim, "delete pvc");
        assert_not_advised(&sim, "larger size: add a node");
        assert_stalled(&sim, "True/DiskFull", &["db-2", "Insufficient cpu"]);
        sim.hosts_lack_cpu = false;
        run_for(&mut sim, 75);
        assert_stalled(&sim, "True/DiskFull", &[next_step]);
    }
}

#[test]
fn one_volume_at_a_time_is_offered_for_deletion() {
    let mut sim = with_unexpandable_volumes(3);
    assert_stalled(&sim, "True/DiskFull", &["kubectl delete pvc db-3"]);
    sim.hosts_lack_cpu = true;
    sim.delete_pvc("db-3");
    for _ in 0..30 {
        sim.step();
        assert_not_advised(&sim, "delete pvc");
    }
}

#[test]
fn a_full_store_stays_stalled_while_only_the_operator_has_lost_the_primary() {
    let mut sim = running(2, &json!({"etcd": {"quota": "32Mi"}}));
    sim.store.data = 32 * MIB;
    run_for(&mut sim, 5);
    sim.partitioned.insert("db-1".into());
    for _ in 0..120_000 / STEP_MS {
        sim.step();
        assert_stalled(&sim, "True/QuotaReached", &["spec.etcd.quota"]);
    }
    sim.store.data = 8 * MIB;
    run_for(&mut sim, 5);
    assert_stalled(&sim, NOT_STALLED, &[]);
}

#[test]
fn only_a_full_tenant_gets_its_higher_quota_outside_the_window() {
    let etcd = json!({
        "tenantQuota": "16Mi",
        "autoCompactionRetention": "5m",
        "auth": {"rootPasswordSecret": {"name": "root"}},
    });
    let mut sim = running(3, &json!({"etcd": etcd}));
    sim.set_window(false);
    let mut with_room = sim.clone();
    with_room.patch(&json!({"etcd": {"tenantQuota": "64Mi"}}));
    with_room.settle();
    assert_eq!(with_room.pod_deletions, 0, "{}", with_room.text);

    sim.store.tenant = 16 * MIB;
    sim.set_image("node:2");
    sim.settle();
    assert_eq!(sim.pod_deletions, 0, "{}", sim.text);
    sim.patch(&json!({"etcd": {"tenantQuota": "64Mi"}}));
    assert_recovers(&mut sim);
    assert!(!sim.is_tenant_full(&sim.primary()), "{}", sim.text);
}

#[test]
fn only_a_tenant_that_lacks_memory_gets_a_higher_limit_outside_the_window() {
    let limit = |memory: &str| json!({"resources": {"limits": {"memory": memory}}});
    let mut spec = limit("1Gi");
    spec["etcd"] = json!({
        "tenantQuota": "16Mi",
        "autoCompactionRetention": "5m",
        "auth": {"rootPasswordSecret": {"name": "root"}},
    });
    for nodes in 1..=3 {
        let mut sim = running(nodes, &spec);
        sim.set_window(false);
        let mut at_quota = sim.clone();
        at_quota.store.tenant = 16 * MIB;
        at_quota.patch(&limit("2Gi"));
        at_quota.settle();
        assert_eq!(at_quota.pod_deletions, 0, "{}", at_quota.text);

        sim.store.tenant_memory = 1_200 * MIB;
        sim.patch(&json!({"etcd": {"tenantQuota": "64Mi"}}));
        sim.settle();
        assert_eq!(sim.pod_deletions, 0, "{}", sim.text);
        let mut without_status = sim.clone();
        without_status
            .resource
            .status
            .as_mut()
            .expect("a status")
            .rollout = None;
        without_status.restart_operator();
        for sim in [&mut sim, &mut without_status] {
            sim.patch(&limit("2Gi"));
            assert_recovers(sim);
            assert!(!sim.tenant_lacks_memory(&sim.primary()), "{}", sim.text);
        }
    }
}

#[test]
fn a_missing_secret_costs_no_working_pod() {
    assert_waits_for(
        "Secret",
        &json!({"tls": {"serverSecret": {"name": "later"}}}),
    );
}

#[test]
fn a_missing_secret_of_the_pod_template_costs_no_working_pod() {
    assert_waits_for(
        "Secret",
        &with_volume("secret", &json!({"secretName": "later"})),
    );
}

#[test]
fn a_missing_config_map_costs_no_working_pod() {
    assert_waits_for(
        "ConfigMap",
        &with_volume("configMap", &json!({"name": "later"})),
    );
}

/// A volume that fails to mount while `secret` is missing, which the operator does not check.
fn with_csi_volume(secret: &str) -> Value {
    let source = json!({"driver": "example.org", "nodePublishSecretRef": {"name": secret}});
    with_volume("csi", &source)
}

fn with_volume(kind: &str, source: &Value) -> Value {
    json!({"podTemplate": {"spec": {
        "volumes": [{"name": "extra", kind: source}],
        "containers": [{"name": "node", "volumeMounts": [{"name": "extra", "mountPath": "/extra"}]}],
    }}})
}

fn assert_waits_for(kind: &str, patch: &Value) {
    let mut sim = running(2, &json!({}));
    sim.missing_secrets.insert("later".into());
    sim.patch(patch);
    run_for(&mut sim, 66);
    let lost = (sim.pod_deletions, sim.writes.blocked);
    assert_eq!(lost, (0, 0), "{}", sim.text);
    let message = format!("{kind} later does not exist");
    assert_stalled(&sim, "True/ObjectRefused", &[&message]);
    sim.missing_secrets.clear();
    run_for(&mut sim, 30);
    assert_recovers(&mut sim);
    assert_eq!(sim.pod_deletions, 2, "{}", sim.text);
}

#[test]
fn a_volume_that_cannot_be_mounted_stops_writes_for_a_minute_at_a_time() {
    let mut sim = running(2, &json!({}));
    sim.missing_secrets.insert("later".into());
    sim.patch(&with_csi_volume("later"));
    let mut stopped_ms = 0;
    for _ in 0..300_000 / STEP_MS {
        sim.step();
        let is_stopped = sim.write().is_none();
        stopped_ms = if is_stopped { stopped_ms + STEP_MS } else { 0 };
        assert!(stopped_ms <= 75_000, "{}", sim.text);
    }
    assert!(sim.write().is_some(), "{}", sim.text);
    assert_stalled(&sim, "True/RolledBack", &["correct the spec"]);
}

#[test]
fn a_full_primary_does_not_prove_a_low_quota() {
    let mut sim = running(2, &json!({}));
    sim.patch(&json!({"etcd": {"quota": "16Mi"}}));
    sim.settle();
    assert_stalled(
        &sim,
        "True/QuotaReached",
        &["the rolling update has stopped"],
    );
    sim.crash("db-1");
    for _ in 0..75_000 / STEP_MS {
        sim.step();
        assert!(!sim.is_full("db-1"), "{}", sim.text);
    }
    assert!(sim.writes.blocked > 30, "db-2 did not take over");
    assert!(sim.write().is_some(), "{}", sim.text);
    assert!(!sim.is_full("db-2"), "{}", sim.text);
    assert_stalled(&sim, "True/RolledBack", &["correct the spec"]);
}

/// Starts a harmless update of two nodes, and lets `fault` strike once it has deleted `pods` pods.
/// After `seconds` and `repair`, the update must finish by itself.
fn assert_update_survives(pods: u32, seconds: u64, fault: fn(&mut Sim), repair: fn(&mut Sim)) {
    let mut sim = running(2, &with_csi_volume("settings"));
    sim.set_image("node:2");
    for _ in 0..30 {
        if sim.pod_deletions < pods {
            sim.step();
        }
    }
    assert_eq!(sim.pod_deletions, pods, "{}", sim.text);
    fault(&mut sim);
    run_for(&mut sim, seconds);
    assert!(sim.write().is_none(), "{}", sim.text);
    repair(&mut sim);
    assert_recovers(&mut sim);
    assert_eq!(sim.pods_with("node:2").len(), 2, "{}", sim.text);
}

#[test]
fn a_drain_is_not_blamed_on_the_spec() {
    fn set_hosts(sim: &mut Sim, state: Host) {
        sim.hosts.values_mut().for_each(|host| *host = state);
    }
    for pods in [1, 2] {
        for seconds in [57, 60, 63, 66, 80, 140] {
            let drain = |sim: &mut Sim| set_hosts(sim, Host::Cordoned);
            assert_update_survives(pods, seconds, drain, |sim| set_hosts(sim, Host::Ready));
        }
    }
}

#[test]
fn a_spec_is_excused_if_the_old_one_fails_too() {
    for pods in [1, 2] {
        let fault = |sim: &mut Sim| sim.hosts_lack_cpu = true;
        assert_update_survives(pods, 90, fault, |sim| sim.hosts_lack_cpu = false);
    }
}

#[test]
fn a_host_that_mounts_no_volumes_is_not_blamed_on_the_spec() {
    let fault = |sim: &mut Sim| sim.missing_secrets = ["settings".to_owned()].into();
    for seconds in [400, 330, 90] {
        assert_update_survives(1, seconds, fault, |sim| sim.missing_secrets.clear());
    }
}

#[test]
fn a_bad_spec_is_excused_only_a_few_times() {
    let mut sim = running(2, &json!({}));
    sim.broken.insert("bad".into());
    sim.set_image("bad");
    for _ in 0..3 {
        sim.settle();
        assert_eq!(sim.pods_with("bad"), ["db-2"], "{}", sim.text);
        sim.hosts_lack_cpu = true;
        run_for(&mut sim, 70);
        sim.hosts_lack_cpu = false;
    }
    assert!(sim.takes_writes(), "{}", sim.text);
    assert_stalled(&sim, "True/RolledBack", &["correct the spec"]);
}
