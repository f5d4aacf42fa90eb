//! Updates that meet a second fault.

use serde_json::json;

use super::circumstances::Circumstance::*;
use super::run::start;
use super::unknown_specs::assert_writes_resume;
use crate::simulation::{Host, MIB};
use crate::walks::changes::Change::*;

#[test]
fn a_full_replica_that_has_fallen_behind_is_remounted_and_hurries_no_other_pod() {
    let mut run = start(LargerVolumes, &[OfflineExpansion, WindowClosed], 3);
    run.sim.pvc_mut("db-3").bytes = 1_024 * MIB;
    run.sim.store.disk = 1_024 * MIB;
    // A simulated node never lags, so this one loses its link instead.
    run.sim.mute("db-3");
    // The online resize times out first, and then the wait for the replica.
    for _ in 0..3 {
        run.settle(|_| {});
    }
    let sim = &run.sim;
    assert!(!sim.is_full("db-3"), "{}", sim.text);
    assert_eq!(sim.pod_deletions, 1, "{}", sim.text);
}

#[test]
fn a_new_leader_does_not_blame_a_higher_quota_for_a_drained_replica() {
    let mut run = start(HigherQuota, &[LastHostDrained], 3);
    run.settle(|_| {});
    run.restart_operator();
    run.settle(|_| {});
    run.sim.store.data = run.sim.quota_bytes("db-1");
    assert_writes_resume(run);
}

#[test]
fn a_later_replica_is_rolled_back_once_the_standbys_host_fails() {
    let mut run = start(MoreMemory, &[], 3);
    let small = run.sim.host_of("db-2");
    run.sim.host_memory.insert(small, 512 * MIB);
    run.settle(|_| {});
    assert!(
        run.sim.pods["db-2"].unschedulable.is_some(),
        "{}",
        run.sim.text
    );
    let lost = run.sim.host_of("db-3");
    run.sim.set_host(&lost, Host::Down);
    assert_writes_resume(run);
}

#[test]
fn a_refused_expansion_does_not_hide_a_refused_pod() {
    let mut run = start(MoreMemory, &[TightPodQuota, TightMemoryQuota], 2);
    run.sim.refuses_expansion = true;
    run.sim.patch(&json!({"storage": {"size": "4Gi"}}));
    run.settle(|_| {});
    assert_writes_resume(run);
}

#[test]
fn a_rollback_on_one_node_does_not_return_the_other_to_an_outgrown_limit() {
    let mut run = start(MoreMemory, &[MemoryFull, SmallHost], 2);
    run.settle(|_| {});
    assert!(run.sim.write().is_some(), "{}", run.sim.text);
    assert_eq!(run.sim.primary(), "db-2");
    run.sim.delete_pod("db-2");
    assert_writes_resume(run);
}
