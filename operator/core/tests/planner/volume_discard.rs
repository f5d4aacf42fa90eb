//! Which volumes are discarded after their hosts are lost, and when.

use standby_api::reasons::Phase;
use standby_core::{Micros, View};
use standby_operator_core::limits;
use standby_operator_core::model::{Action, Event, HostFacts, Observation, WriteStall};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::Change;
use crate::support::{ObservationExt, cluster_id, deletes_pods, healthy_view, id, observed};

const NOW: Micros = Micros::from_millis(400_000);

fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

/// The nodes whose PVCs the plan deletes.
fn discarded(plan: &Plan) -> Vec<&str> {
    let planned = plan.actions.iter();
    planned
        .filter_map(|planned| match &planned.action {
            Action::DeletePvc { node, .. } => Some(node.as_str()),
            _ => None,
        })
        .collect()
}

fn set_hosts(observation: &mut Observation, serials: &[u32], host: HostFacts) {
    for serial in serials {
        let facts = observation.node_of(*serial);
        facts.host = host;
        let pvc = facts.pvc.as_mut().expect("the fixture has it");
        pvc.volume_host = host;
    }
}

/// `db-1` is primary. The hosts of these nodes, with their volumes, have been gone for a long time.
fn without_hosts(view: View, serials: &[u32]) -> Observation {
    let mut observation = observed(Some(view));
    for serial in serials {
        observation.lose(*serial);
        let pvc = observation.node_of(*serial).pvc.as_mut();
        pvc.expect("the fixture has it").bound_to_host = Some(format!("host-{serial}"));
        let peers = observation.report_of(1).peers.iter_mut();
        for peer in peers.filter(|peer| peer.node == id(*serial)) {
            peer.connected = false;
        }
    }
    set_hosts(&mut observation, serials, HostFacts::Gone(Micros(0)));
    observation
}

#[test]
fn replica_volume_is_discarded_but_standby_volume_is_kept() {
    let plan = planned(&without_hosts(healthy_view(), &[2, 3]));
    assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{plan}");
    assert_eq!(discarded(&plan), ["db-3"], "{plan}");
    let expected = "db-2 is waiting: its volume is on host host-2, which is gone; it is kept because the view lists it as having every acknowledged write";
    assert!(plan.events.iter().any(|n| n.message == expected), "{plan}");
}

#[test]
fn deleted_pvc_on_a_dead_host_does_not_wait_for_another_dead_host() {
    let mut observation = without_hosts(healthy_view(), &[2, 3]);
    set_hosts(&mut observation, &[2, 3], HostFacts::NotReady(Micros(0)));
    for serial in [2, 3] {
        observation.pvc_of(serial).deleting = true;
    }
    let plan = planned(&observation).to_string();
    assert!(plan.contains("- delete pod db-3"), "{plan}");
    assert!(!plan.contains("- delete pod db-2"), "{plan}");
    observation.lose(1);
    assert!(
        !deletes_pods(&planned(&observation)),
        "it may be the last copy"
    );
}

#[test]
fn no_volume_is_discarded_while_it_may_be_needed() {
    let cases: [(&str, Change); 8] = [
        ("only the operator has lost the primary", |observation| {
            observation.lose(1);
        }),
        ("the primary's disk hangs", |observation| {
            observation.report_of(1).stall = Some(WriteStall {
                waiting: Micros::from_millis(3_000),
                local_disk: true,
                nodes: vec![],
            });
        }),
        ("V10: a node has adopted a later view", |observation| {
            observation.report_of(3).view = Some(healthy_view().promote(id(2)));
        }),
        ("V10: a node may still report a later view", |observation| {
            observation.node_of(2).report = None;
        }),
        ("V11: a node is ahead of the primary", |observation| {
            observation.report_of(3).refuses_view = true;
        }),
        ("the primary is connected to the replica", |observation| {
            observation.report_of(1).peers[1].connected = true;
        }),
        ("the hosts may come back", |observation| {
            set_hosts(observation, &[2, 3], HostFacts::NotReady(Micros(0)));
        }),
        ("the hosts have only just gone", |observation| {
            set_hosts(observation, &[2, 3], HostFacts::Gone(NOW));
        }),
    ];
    for (case, change) in cases {
        let mut observation = without_hosts(healthy_view(), &[2, 3]);
        change(&mut observation);
        let plan = planned(&observation);
        assert!(discarded(&plan).is_empty(), "{case}: {plan}");
    }
}

#[test]
fn pod_pending_on_a_lost_host_does_not_extend_the_timeout() {
    let mut observation = without_hosts(healthy_view(), &[3]);
    let pod = observation
        .node_of(3)
        .pod
        .as_mut()
        .expect("the fixture has it");
    (pod.host, pod.since) = (None, NOW);
    assert_eq!(discarded(&planned(&observation)), ["db-3"]);
}

#[test]
fn pod_that_a_ready_host_does_not_start_emits_an_event_and_keeps_its_volume() {
    for (since_ms, expected) in [(0, true), (200_000, false)] {
        let mut observation = without_hosts(healthy_view(), &[3]);
        set_hosts(&mut observation, &[3], HostFacts::Ready);
        let pod = observation
            .node_of(3)
            .pod
            .as_mut()
            .expect("the fixture has it");
        pod.sandbox_pending_since = Some(Micros::from_millis(since_ms));
        let plan = planned(&observation);
        assert!(discarded(&plan).is_empty(), "{plan}");
        let mut events = plan.events.iter();
        let emitted = events.any(|event| event.reason.as_str() == "PodDoesNotStart");
        assert_eq!(emitted, expected, "{plan}");
    }
}

#[test]
fn volumes_are_discarded_one_at_a_time() {
    let alone = View::first(cluster_id(), id(1)).go_alone();
    let mut observation = without_hosts(alone, &[2, 3]);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Alone, "{plan}");
    assert_eq!(discarded(&plan), ["db-2"], "{plan}");
    // The PVC is being deleted, then it is gone, then a new pod starts.
    let facts = observation.node_of(2);
    facts.pod = None;
    facts.pvc.as_mut().expect("the fixture has it").deleting = true;
    assert!(discarded(&planned(&observation)).is_empty());
    observation.nodes.remove("db-2");
    assert!(discarded(&planned(&observation)).is_empty());
    let new = observed(None).node_of(2).clone();
    observation.nodes.insert("db-2".into(), new);
    observation.pod_of(2).since = NOW;
    assert!(discarded(&planned(&observation)).is_empty());
    // The new pod never becomes healthy.
    observation.pod_of(2).since = Micros(0);
    assert_eq!(discarded(&planned(&observation)), ["db-3"]);
}

#[test]
fn pvc_of_a_lost_volume_is_deleted_although_the_standby_is_gone() {
    let mut observation = without_hosts(healthy_view(), &[2, 3]);
    for serial in [2, 3] {
        observation.pvc_of(serial).lost = true;
    }
    assert_eq!(discarded(&planned(&observation)), ["db-3"]);
}

#[test]
fn refusal_protects_a_volume_after_its_pod_is_gone() {
    let mut observation = without_hosts(healthy_view(), &[2, 3]);
    let report = observation.node_of(3).report.take();
    let mut live = without_hosts(healthy_view(), &[2]);
    live.report_of(3).refuses_view = true;
    let mut tracker = Tracker::default();
    tracker.observe(&live, NOW);
    tracker.observe(&observation, NOW);
    let kept = plan(&observation, &mut tracker, NOW);
    assert!(discarded(&kept).is_empty(), "{kept}");
    let why = "db-3 refused db-1 and may hold writes that it lacks";
    let expected = |event: &Event| event.message.contains(why);
    assert!(kept.events.iter().any(expected), "{kept}");
    // The protection ends when the node stops refusing.
    live.report_of(3).refuses_view = false;
    tracker.observe(&live, NOW);
    observation.node_of(3).report = report;
    tracker.observe(&observation, NOW);
    let planned = plan(&observation, &mut tracker, NOW);
    assert_eq!(discarded(&planned), ["db-3"], "{planned}");
}

#[test]
fn interrupted_resync_does_not_discard_another_volume() {
    let alone = View::first(cluster_id(), id(1)).go_alone();
    let mut observation = without_hosts(alone.clone(), &[3]);
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    for peer in &mut observation.report_of(1).peers {
        peer.connected = false;
    }
    tracker.observe(&observation, NOW);
    let kept = plan(&observation, &mut tracker, NOW);
    assert!(discarded(&kept).is_empty(), "{kept}");
    let later = NOW.plus(Micros::from_millis(limits::POD_STUCK_MS));
    tracker.observe(&observation, later);
    let planned = plan(&observation, &mut tracker, later);
    assert_eq!(discarded(&planned), ["db-3"], "{planned}");
}

#[test]
fn v11_surplus_node_ahead_of_the_primary_is_kept_when_unreachable() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.retain(|name| name != "db-3");
    observation.report_of(3).refuses_view = true;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    observation.lose(3);
    tracker.observe(&observation, NOW);
    let deletes = |plan: &Plan| {
        let planned = plan.actions.iter();
        planned
            .filter(|planned| matches!(&planned.action, Action::DeletePod { node, .. } if node == "db-3"))
            .count()
    };
    assert_eq!(deletes(&plan(&observation, &mut tracker, NOW)), 0);
    // Without the refusal, the pod is deleted.
    observation.report_of(3).refuses_view = false;
    let plan = plan(&observation, &mut Tracker::default(), NOW);
    assert_eq!(deletes(&plan), 1, "{plan}");
}

#[test]
fn pvc_is_deleted_only_once_it_has_been_lost_without_a_break() {
    let mut observation = crate::support::observed(Some(healthy_view()));
    let wait = observation.cluster.replace_after;
    let mut tracker = Tracker::default();
    let mut now = NOW;
    for (is_lost, is_deleted) in [(true, false), (false, false), (true, false), (true, true)] {
        observation.pvc_of(3).lost = is_lost;
        tracker.observe(&observation, now);
        let planned = plan(&observation, &mut tracker, now);
        assert_eq!(discarded(&planned) == ["db-3"], is_deleted, "{planned}");
        now = now.plus(wait);
    }
}
