//! Updates in which the operator does not know the earlier spec of the pods.

use super::circumstances::Circumstance::{self, *};
use super::examples::{assert_repaired_within_a_minute, assert_stalled};
use super::run::{Run, start};
use crate::walks::administrator::follow_status;
use crate::walks::changes::Change::*;

fn forget_pod_specs(run: &mut Run) {
    run.sim.resource.status.as_mut().expect("a status").rollout = None;
    run.restart_operator();
}

/// The change was made under the old operator, which has not rolled it out.
fn upgrade_operator(mut run: Run) -> Run {
    run.sim.operator.settings.node_image = "node:1.1".into();
    run.restart_operator();
    run
}

fn limits_raised_outside_the_window() -> impl Iterator<Item = Run> {
    (1..=3).flat_map(|nodes| {
        vec![
            start(HigherQuota, &[QuotaFull, WindowClosed], nodes),
            start(MoreMemory, &[MemoryFull, WindowClosed], nodes),
        ]
    })
}

/// Restarts the operator at each step of an update of two nodes, and returns the runs that end without writes.
fn outages_after_a_restart(circumstances: &'static [Circumstance]) -> Vec<Run> {
    let mut runs = Vec::new();
    start(MoreMemory, circumstances, 2).settle(|run| runs.push(run.clone()));
    runs.retain_mut(|run| {
        run.restart_operator();
        run.settle(|_| {});
        run.sim.write().is_none()
    });
    assert!(!runs.is_empty(), "no restart loses the previous spec");
    runs
}

#[track_caller]
pub fn assert_writes_resume(mut run: Run) {
    run.settle(|_| {});
    assert!(run.sim.write().is_some(), "{}", run.sim.text);
}

#[test]
fn a_limit_that_was_raised_before_an_upgrade_is_urgent() {
    for run in limits_raised_outside_the_window() {
        assert_repaired_within_a_minute(upgrade_operator(run));
    }
}

#[test]
fn a_raised_limit_takes_effect_after_an_upgrade_that_lost_the_status() {
    for mut run in limits_raised_outside_the_window().map(upgrade_operator) {
        forget_pod_specs(&mut run);
        run.settle(|_| {});
        if run.sim.write().is_none() {
            follow_status(&mut run.sim).unwrap();
        }
        assert_writes_resume(run);
    }
}

#[test]
fn a_full_store_keeps_its_remedy_after_a_change_that_makes_no_room() {
    for change in [TooLowQuota, MoreMemory] {
        for nodes in 1..=3 {
            let mut run = start(change, &[QuotaFull, WindowClosed], nodes);
            forget_pod_specs(&mut run);
            run.settle(|_| {});
            assert_stalled(&run.sim, "QuotaReached", "raise spec.etcd.quota");
            follow_status(&mut run.sim).unwrap();
            assert_writes_resume(run);
        }
    }
}

#[test]
fn a_refused_pod_that_cannot_be_rolled_back_has_a_remedy() {
    for mut run in outages_after_a_restart(&[TightPodQuota, TightMemoryQuota, OlderCrd]) {
        assert_stalled(&run.sim, "ObjectRefused", "limited: limits.memory");
        follow_status(&mut run.sim).unwrap();
        assert_writes_resume(run);
    }
}

#[test]
fn an_unschedulable_pod_that_cannot_be_rolled_back_has_remedies() {
    for mut run in outages_after_a_restart(&[SmallHost, OlderCrd]) {
        assert_stalled(&run.sim, "NoRoom", "add a node");
        let message = &run.sim.find_condition("Stalled").message;
        assert!(message.starts_with("a node is unschedulable"), "{message}");
        let mut scaled = run.clone();
        scaled.sim.scale(3);
        assert_writes_resume(scaled);

        let mut undone = run.clone();
        undone.sim.patch(&run.undo);
        assert_writes_resume(undone);

        run.sim.host_memory.clear();
        assert_writes_resume(run);
    }
}
