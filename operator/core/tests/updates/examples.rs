//! How soon writes resume after a change, and which pods are spared.

use serde_json::json;

use super::circumstances::Circumstance::*;
use super::run::{Run, start};
use crate::simulation::{STEP_MS, Sim};
use crate::support::assert_snapshot;
use crate::walks::administrator::follow_status;
use crate::walks::changes::BROKEN;
use crate::walks::changes::Change::*;

#[track_caller]
pub fn assert_stalled(sim: &Sim, reason: &str, phrase: &str) {
    assert_eq!(
        sim.condition("Stalled"),
        format!("True/{reason}"),
        "{}",
        sim.text
    );
    let message = &sim.find_condition("Stalled").message;
    assert!(message.contains(phrase), "{message}");
}

#[track_caller]
pub fn assert_repaired_within_a_minute(Run { mut sim, .. }: Run) {
    for _ in 0..60_000 / STEP_MS {
        sim.step();
        assert_eq!(
            sim.condition("Stalled"),
            "False/Progressing",
            "{}",
            sim.text
        );
    }
    assert!(sim.write().is_some(), "{}", sim.text);
    let mut reachable = sim
        .pods
        .keys()
        .filter(|name| !sim.partitioned.contains(*name));
    let is_any_full = reachable.any(|name| sim.is_full(name));
    assert!(!is_any_full, "{}", sim.text);
}

#[test]
fn a_pod_whose_successor_exceeds_the_quota_is_kept_until_that_is_raised() {
    let mut run = start(MoreMemory, &[TightMemoryQuota], 2);
    run.settle(|_| {});
    assert!(run.sim.write().is_some(), "{}", run.sim.text);
    assert_eq!(run.sim.pod_deletions, 1);
    assert_stalled(&run.sim, "ObjectRefused", "exceeded quota: small");
    run.sim.quotas.clear();
    run.settle(|_| {});
    assert_eq!(run.sim.pod_deletions, 2);
    assert_eq!(run.sim.condition("Stalled"), "False/Progressing");
}

#[test]
fn a_full_store_does_not_wait_for_the_maintenance_window() {
    for nodes in 1..=3 {
        assert_repaired_within_a_minute(start(HigherQuota, &[QuotaFull, WindowClosed], nodes));
        assert_repaired_within_a_minute(start(MoreMemory, &[MemoryFull, WindowClosed], nodes));
    }
}

#[test]
fn a_full_store_does_not_wait_for_a_replica_that_is_down() {
    for circumstances in [
        &[QuotaFull, WindowClosed, LastHostDrained],
        &[QuotaFull, WindowClosed, LastHostDown],
        &[QuotaFull, WindowClosed, LastPodBroken],
        &[QuotaFull, WindowClosed, NetworkPolicy],
    ] {
        assert_repaired_within_a_minute(start(HigherQuota, circumstances, 3));
    }
}

#[test]
fn a_store_that_fills_takes_the_trial_from_a_replica_that_was_down() {
    let mut run = start(HigherQuota, &[LastHostDrained], 3);
    run.settle(|_| {});
    run.sim.store.data = run.sim.quota_bytes("db-1");
    assert!(run.sim.takes_writes(), "{}", run.sim.text);
}

#[test]
fn a_change_that_makes_no_room_still_waits_for_the_window() {
    let mut run = start(MoreMemory, &[QuotaFull, WindowClosed], 3);
    run.settle(|_| {});
    assert_eq!(run.sim.pod_deletions, 0, "{}", run.sim.text);
    assert_stalled(&run.sim, "QuotaReached", "raise spec.etcd.quota");
}

#[test]
fn a_broken_spec_reaches_only_one_pod_of_a_full_store() {
    let mut run = start(HigherQuota, &[QuotaFull], 3);
    run.sim.patch(&json!({"image": BROKEN}));
    run.settle(|run| assert!(run.sim.running_nodes().len() >= 2, "{}", run.sim.text));
    assert_stalled(&run.sim, "RolledBack", "correct the spec");
}

#[test]
fn a_spec_that_fails_on_a_later_pod_is_rolled_back_and_repeated_only_on_request() {
    let mut states = Vec::new();
    start(MoreMemory, &[SmallHost], 2).settle(|state| states.push(state.clone()));
    for mut run in states {
        run.restart_operator();
        run.settle(|_| {});
        assert!(run.sim.write().is_some(), "{}", run.sim.text);
        assert_stalled(&run.sim, "RolledBack", "kubectl standby restart db-1");
        run.sim.host_memory.clear();
        run.sim.request_restart(&["db-1"]);
        run.settle(|_| {});
        let sim = &run.sim;
        assert_eq!(
            sim.condition("Stalled"),
            "False/Progressing",
            "{}",
            sim.text
        );
        assert_eq!(sim.pods["db-1"].memory_limit, sim.pods["db-2"].memory_limit);
        assert!(json!(sim.status())["rollout"]["previous"].is_null());
    }
}

/// The last release reads this status after a rollback of the operator.
#[test]
fn each_state_of_a_trial_is_stored_as_by_the_last_release() {
    let mut stored = Vec::new();
    let mut note = |run: &Run| stored.push(json!(run.sim.status().rollout).to_string());
    let mut run = start(MoreMemory, &[SmallHost], 2);
    run.settle(&mut note);
    note(&run);
    run.sim.host_memory.clear();
    run.sim.request_restart(&["db-1"]);
    run.settle(&mut note);
    note(&run);
    stored.dedup();
    assert_snapshot("updates", "stored_trial", &stored.join("\n"));
}

#[test]
fn a_full_store_gets_its_update_while_the_hosts_expire() {
    let mut run = start(HigherQuota, &[QuotaFull, HostsExpire], 3);
    assert!(run.sim.takes_writes(), "{}", run.sim.text);
}

#[test]
fn a_refused_expansion_rolls_no_spec_back() {
    let mut run = start(MoreMemory, &[], 2);
    run.sim.refuses_expansion = true;
    run.sim.patch(&json!({"storage": {"size": "4Gi"}}));
    run.settle(|_| {});
    let sim = &run.sim;
    assert_eq!(sim.pod_deletions, 2, "{}", sim.text);
    assert_eq!(sim.pods["db-1"].memory_limit, sim.pods["db-2"].memory_limit);
}

#[test]
fn a_replica_that_is_down_preserves_no_outgrown_spec() {
    let mut run = start(MoreMemory, &[MemoryFull, LastHostDown], 3);
    run.settle(|_| {});
    assert!(run.sim.write().is_some(), "{}", run.sim.text);
    assert!(json!(run.sim.status())["rollout"]["previous"].is_null());
}

/// A dry run reveals only the first quota. If the second has no room even for the old pod, writes stop.
#[test]
fn an_exceeded_quota_that_another_hides_is_named_once_it_refuses_a_pod() {
    let mut run = start(PodSettings, &[TightPodQuota, ExceededQuota], 2);
    run.settle(|_| {});
    assert_stalled(&run.sim, "ObjectRefused", "limited: limits.memory");
    follow_status(&mut run.sim).unwrap();
    run.settle(|_| {});
    assert!(run.sim.write().is_some(), "{}", run.sim.text);
}
