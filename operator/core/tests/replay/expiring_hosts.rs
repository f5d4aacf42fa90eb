//! Karpenter removes hosts that have local volumes.

use serde_json::json;
use standby_api::reasons::{ConditionReason, EventReason, Phase};
use standby_core::Micros;
use standby_operator_core::model::{Aspect, Problem};

use crate::simulation::{Host, Sim};
use crate::support::{ObservationExt, healthy_view, observed};

const BLOCKED: &str = "True/VolumeReplacementBlocked";

fn on_local_volumes(instances: i32, hosts: u32) -> Sim {
    let mut sim = Sim::create(instances, hosts);
    sim.local_volumes = true;
    sim.settle();
    sim
}

fn expire_all(sim: &mut Sim) {
    for name in sim.specified_nodes() {
        sim.set_host(&sim.host_of(&name), |_| Host::Expiring);
    }
}

fn is_evacuated(sim: &Sim) -> bool {
    let nodes = sim.specified_nodes();
    nodes
        .iter()
        .all(|name| sim.hosts[&sim.host_of(name)] == Host::Ready)
}

#[test]
fn copies_leave_one_at_a_time_despite_an_interruption_at_any_step() {
    let mut sim = on_local_volumes(3, 6);
    expire_all(&mut sim);
    sim.assert_survives_interruptions(is_evacuated);
}

#[test]
fn copies_leave_any_set_of_hosts_while_other_changes_run_or_wait() {
    let changes: [fn(&mut Sim); 3] = [
        |_| {},
        |sim| sim.set_image("2"),
        |sim| sim.set_class(Some("fast")),
    ];
    let healthy = on_local_volumes(3, 6);
    for expiring in 1..8 {
        for change in changes {
            for is_open in [true, false] {
                let mut sim = healthy.clone();
                sim.set_window(is_open);
                change(&mut sim);
                for (bit, name) in sim.specified_nodes().iter().enumerate() {
                    if expiring & (1 << bit) != 0 {
                        sim.set_host(&sim.host_of(name), |_| Host::Expiring);
                    }
                }
                sim.settle_checked();
                assert!(is_evacuated(&sim), "{}", sim.text);
            }
        }
    }
}

#[test]
fn the_members_of_a_group_leave_too() {
    let mut sim = on_local_volumes(3, 10);
    sim.set_group(2);
    sim.settle();
    expire_all(&mut sim);
    sim.settle_checked();
    assert!(is_evacuated(&sim), "{}", sim.text);
}

#[test]
fn a_cluster_without_a_spare_node_asks_for_one() {
    for instances in [1, 2] {
        let mut sim = on_local_volumes(instances, 6);
        expire_all(&mut sim);
        assert!(sim.takes_writes() && sim.pvc_deletions.is_empty());
        assert_eq!(sim.condition("Stalled"), BLOCKED);
        assert!(sim.last.contains("raise spec.instances"), "{}", sim.last);
        sim.scale(3);
        sim.settle_in(Phase::Healthy);
        assert!(is_evacuated(&sim), "{}", sim.text);
        assert_eq!(sim.condition("Stalled"), "False/Progressing");
    }
}

#[test]
fn without_a_new_host_only_one_copy_goes_and_the_status_asks_for_help() {
    let mut sim = on_local_volumes(3, 3);
    expire_all(&mut sim);
    sim.settle_checked();
    sim.advance(600_000);
    assert!(sim.takes_writes());
    assert_eq!(sim.pvc_deletions.len(), 1);
    assert_eq!(sim.condition("Stalled"), BLOCKED);
}

#[test]
fn volumes_that_can_move_are_kept() {
    let mut sim = Sim::create(3, 6);
    sim.settle();
    expire_all(&mut sim);
    sim.settle_checked();
    assert!(is_evacuated(&sim) && sim.pvc_deletions.is_empty());
}

#[test]
fn a_resync_delays_the_call_for_help_only_for_an_hour() {
    let mut observation = observed(Some(healthy_view()));
    observation.pvc_of(2).bound_to_host = Some("host-2".into());
    observation.pvc_of(2).host_expiring_since = Some(Micros(0));
    observation.pod_of(2).cordoned = true;
    observation.report_of(1).peers[1].in_snapshot = true;
    for (minutes, needs_help) in [(11, false), (61, true)] {
        let plan = observation.first_plan(Micros::from_millis(minutes * 60_000));
        assert_eq!(
            (plan.problems.iter()).any(|problem| problem.impact == Aspect::Stall),
            needs_help,
            "{plan}"
        );
    }
}

#[test]
fn a_pod_that_tolerates_the_taint_holds_up_no_other() {
    let mut sim = on_local_volumes(4, 8);
    expire_all(&mut sim);
    let mut observation = sim.observe();
    observation.pod_of(4).cordoned = false;
    let plan = observation.first_plan(sim.now()).to_string();
    assert!(plan.contains("rebuild db-3 on another host"), "{plan}");
}

/// Three nodes that tolerate every taint.
fn tolerating() -> Sim {
    let mut sim = on_local_volumes(3, 6);
    sim.patch(&json!({"placement": {"tolerations": [{"operator": "Exists"}]}}));
    sim.settle_in(Phase::Healthy);
    sim
}

#[test]
fn copies_leave_once_the_toleration_is_dropped_as_advised() {
    let healthy = tolerating();
    for expiring in 1..8 {
        for is_open in [true, false] {
            let mut sim = healthy.clone();
            sim.set_window(is_open);
            for (bit, name) in sim.specified_nodes().iter().enumerate() {
                if expiring & (1 << bit) != 0 {
                    sim.set_host(&sim.host_of(name), |_| Host::Expiring);
                }
            }
            sim.settle_checked();
            assert_eq!(sim.condition("Stalled"), BLOCKED);
            let advice = &sim.find_condition("Stalled").message;
            assert!(advice.contains("remove that toleration"), "{advice}");
            assert!(sim.pvc_deletions.is_empty());

            sim.patch(&json!({"placement": {"tolerations": null}}));
            sim.settle_checked();
            assert!(is_evacuated(&sim), "{}", sim.text);
            assert_eq!(sim.condition("Stalled"), "False/Progressing");
            // Otherwise the scheduler could have put a new volume on an expiring host.
            for (name, pod) in &sim.pods {
                let is_new = pod.uid != healthy.pods[name].uid;
                assert!(!(is_new && pod.tolerates_expiry()), "{}", sim.text);
            }
        }
    }
}

#[test]
fn a_copy_leaves_although_its_pod_is_pending() {
    let mut sim = on_local_volumes(3, 6);
    // The fence holds up the evacuation until the pod is pending.
    sim.request("fence", "db-3");
    sim.set_host(&sim.host_of("db-3"), |_| Host::Expiring);
    sim.delete_pod("db-3");
    sim.settle();
    assert!(sim.pvc_deletions.is_empty() && sim.pods["db-3"].host.is_none());
    sim.request("fence", "");
    sim.settle_checked();
    assert_eq!(sim.pvc_deletions.len(), 1, "{}", sim.text);
    assert!(is_evacuated(&sim), "{}", sim.text);
}

#[test]
fn two_nodes_keep_their_pods_when_the_toleration_is_dropped() {
    let mut sim = tolerating();
    sim.scale(2);
    sim.settle_in(Phase::Healthy);
    expire_all(&mut sim);
    let before = sim.pods.clone();
    sim.patch(&json!({"placement": {"tolerations": null}}));
    sim.settle_checked();
    // A successor could not be scheduled.
    assert!(
        before
            .iter()
            .all(|(name, pod)| sim.pods[name].uid == pod.uid)
    );
    let advice = &sim.find_condition("Stalled").message;
    assert!(advice.contains("raise spec.instances"), "{advice}");
    sim.scale(3);
    sim.settle_in(Phase::Healthy);
    assert!(is_evacuated(&sim), "{}", sim.text);
}

#[test]
fn a_pod_that_karpenter_would_not_wait_for_is_reported_before_any_taint() {
    let mut sim = tolerating();
    assert!(sim.observe().first_plan(sim.now()).problems.is_empty());
    sim.set_window(false);
    for (tolerations, advice) in [
        (json!([{"operator": "Exists"}]), "remove that toleration"),
        (json!(null), "the rolling update must reach this pod"),
    ] {
        sim.patch(&json!({"placement": {"tolerations": tolerations}}));
        sim.settle();
        let mut observation = sim.observe();
        observation.pod_of(2).skipped_by_drain = true;
        let plan = observation.first_plan(sim.now());
        let Problem {
            reason, message, ..
        } = &plan.problems[0];
        assert_eq!(*reason, ConditionReason::DisruptionTolerated);
        assert!(
            message.starts_with("db-2 ") && message.contains(advice),
            "{message}"
        );
        let mut events = plan.events.iter();
        assert!(events.any(|event| event.reason == EventReason::ActionNeeded && event.message == *message));
    }
}

#[test]
fn a_cluster_on_local_disks_in_a_cloud_hibernates_only_if_the_user_insists() {
    let mut sim = on_local_volumes(3, 3);
    (sim.in_cloud, sim.allows_invalid_spec) = (true, true);
    sim.writes.blocked = 0;
    sim.edit().hibernated = true;
    for _ in 0..2 {
        sim.settle_in(Phase::Healthy);
        assert_eq!((sim.pod_deletions, sim.writes.blocked), (0, 0));
        // The relays and the backups follow this.
        assert!(!sim.spec().hibernated);
        assert_eq!(sim.condition("Stalled"), "True/Invalid");
        let advice = &sim.find_condition("Stalled").message;
        assert!(advice.starts_with("spec.hibernated:"), "{advice}");
        assert!(advice.contains("storage.hibernateOnLocalDisks"), "{advice}");
        sim.restart_operator();
    }
    sim.settle();
    sim.pods.clear();
    assert!(sim.takes_writes(), "{}", sim.text);

    let mut withdrawn = sim.clone();
    withdrawn.edit().hibernated = false;
    withdrawn.settle_in(Phase::Healthy);
    assert_eq!(withdrawn.condition("Stalled"), "False/Progressing");

    sim.edit().storage.hibernate_on_local_disks = true;
    sim.settle_in(Phase::Hibernated);
    // This is also the state of a cluster that an earlier release has hibernated.
    sim.edit().storage.hibernate_on_local_disks = false;
    sim.restart_operator();
    sim.settle_in(Phase::Hibernated);
    assert_eq!(sim.condition("Stalled"), "False/Progressing");
}

#[test]
fn a_new_leader_continues_a_hibernation_whatever_the_headline_says() {
    let mut sim = on_local_volumes(3, 3);
    (sim.in_cloud, sim.allows_invalid_spec) = (true, true);
    sim.edit().storage.hibernate_on_local_disks = true;
    sim.edit().hibernated = true;
    sim.step();
    assert_eq!(sim.phase(), Phase::Hibernating);
    sim.edit().storage.hibernate_on_local_disks = false;
    sim.resource.status.as_mut().unwrap().phase = Some("Another release's words".into());
    sim.restart_operator();
    sim.settle_in(Phase::Hibernated);
}

#[test]
fn volumes_that_no_autoscaler_takes_away_need_no_field_to_hibernate() {
    for (is_local, in_cloud) in [(true, false), (false, true)] {
        let mut sim = Sim::create(3, 3);
        (sim.local_volumes, sim.in_cloud) = (is_local, in_cloud);
        sim.settle();
        sim.edit().hibernated = true;
        sim.settle_in(Phase::Hibernated);
    }
}
