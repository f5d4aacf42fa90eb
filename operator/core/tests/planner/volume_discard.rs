//! Volumes that went with their hosts: which are given up, when, and which never.

use standby_core::{Micros, View};
use standby_operator_core::limits;
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{HostFacts, Observation, WriteStall};
use standby_operator_core::plan::{Action, Notice, Phase, Plan, plan};

use crate::support::{ObservationExt, cluster_id, deletes_pods, healthy_view, id, observed};

/// What is different.
type Happens = fn(&mut Observation);

const NOW: Micros = Micros::from_millis(400_000);

fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

/// The nodes whose claims are deleted.
fn given_up(plan: &Plan) -> Vec<&str> {
    let planned = plan.actions.iter();
    planned
        .filter_map(|planned| match &planned.action {
            Action::DeletePvc { node, .. } => Some(node.as_str()),
            _ => None,
        })
        .collect()
}

fn hosts_are(observation: &mut Observation, serials: &[u32], host: HostFacts) {
    for serial in serials {
        let facts = observation.facts(*serial);
        facts.host = host;
        let claim = facts.pvc.as_mut().expect("it has one");
        claim.volume_host = host;
    }
}

/// `db-1` leads, and the hosts of these nodes have been gone for long, with their volumes.
fn without_hosts(view: View, serials: &[u32]) -> Observation {
    let mut observation = observed(Some(view));
    for serial in serials {
        observation.lose(*serial);
        let claim = observation.facts(*serial).pvc.as_mut();
        claim.expect("it has one").bound_to_host = Some(format!("host-{serial}"));
        let peers = observation.said(1).peers.iter_mut();
        for peer in peers.filter(|peer| peer.node == id(*serial)) {
            peer.connected = false;
        }
    }
    hosts_are(&mut observation, serials, HostFacts::Gone(Micros(0)));
    observation
}

#[test]
fn a_replica_begins_anew_when_the_standby_is_gone_too_and_the_standby_stays() {
    let plan = planned(&without_hosts(healthy_view(), &[2, 3]));
    assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{plan}");
    assert_eq!(given_up(&plan), ["db-3"], "{plan}");
    let told = "db-2 waits: its volume is on host host-2, which is gone; it is kept, since the view \
                names it among those that have every acknowledged write";
    assert!(plan.notices.iter().any(|n| n.message == told), "{plan}");
}

#[test]
fn a_deleted_claim_on_a_dead_host_does_not_wait_for_another_dead_host() {
    let mut observation = without_hosts(healthy_view(), &[2, 3]);
    hosts_are(&mut observation, &[2, 3], HostFacts::NotReady(Micros(0)));
    for serial in [2, 3] {
        observation.claim_of(serial).deleting = true;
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
fn nothing_is_given_up_while_somebody_may_need_it() {
    let cases: [(&str, Happens); 8] = [
        ("only the operator has lost the primary", |it| it.lose(1)),
        ("the primary's disk hangs", |it| {
            it.said(1).stall = Some(WriteStall {
                waiting: Micros::from_millis(3_000),
                local_disk: true,
                nodes: vec![],
            });
        }),
        ("V10: a node has adopted a later view", |it| {
            it.said(3).view = Some(healthy_view().promote(id(2)));
        }),
        ("V10: a node may still tell of a later view", |it| {
            it.facts(2).report = None;
        }),
        ("V11: a node knows more than the primary", |it| {
            it.said(3).refuses_view = true;
        }),
        ("the primary hears the replica", |it| {
            it.said(1).peers[1].connected = true;
        }),
        ("the hosts may come back", |it| {
            hosts_are(it, &[2, 3], HostFacts::NotReady(Micros(0)));
        }),
        ("they have only just gone", |it| {
            hosts_are(it, &[2, 3], HostFacts::Gone(NOW));
        }),
    ];
    for (what, happens) in cases {
        let mut observation = without_hosts(healthy_view(), &[2, 3]);
        happens(&mut observation);
        let plan = planned(&observation);
        assert!(given_up(&plan).is_empty(), "{what}: {plan}");
    }
}

#[test]
fn a_pod_that_only_waits_for_a_lost_host_gives_it_no_more_time() {
    let mut observation = without_hosts(healthy_view(), &[3]);
    let pod = observation.facts(3).pod.as_mut().expect("it has one");
    (pod.host, pod.since) = (None, NOW);
    assert_eq!(given_up(&planned(&observation)), ["db-3"]);
}

#[test]
fn a_pod_that_a_ready_host_does_not_begin_is_told_and_its_volume_kept() {
    for (since_ms, told) in [(0, true), (200_000, false)] {
        let mut observation = without_hosts(healthy_view(), &[3]);
        hosts_are(&mut observation, &[3], HostFacts::Ready);
        let pod = observation.facts(3).pod.as_mut().expect("it has one");
        pod.sandbox_pending_since = Some(Micros::from_millis(since_ms));
        let plan = planned(&observation);
        assert!(given_up(&plan).is_empty(), "{plan}");
        let mut notices = plan.notices.iter();
        let said = notices.any(|notice| notice.reason == "PodDoesNotStart");
        assert_eq!(said, told, "{plan}");
    }
}

#[test]
fn one_volume_is_given_up_at_a_time_until_another_node_has_everything() {
    let alone = View::first(cluster_id(), id(1)).go_alone();
    let mut observation = without_hosts(alone, &[2, 3]);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Alone, "{plan}");
    assert_eq!(given_up(&plan), ["db-2"], "{plan}");
    // Its claim is ending, then there is none, then a new pod starts.
    let facts = observation.facts(2);
    facts.pod = None;
    facts.pvc.as_mut().expect("it has one").deleting = true;
    assert!(given_up(&planned(&observation)).is_empty());
    observation.nodes.remove("db-2");
    assert!(given_up(&planned(&observation)).is_empty());
    let new = observed(None).facts(2).clone();
    observation.nodes.insert("db-2".into(), new);
    observation.pod_of(2).since = NOW;
    assert!(given_up(&planned(&observation)).is_empty());
    // It does not come to work.
    observation.pod_of(2).since = Micros(0);
    assert_eq!(given_up(&planned(&observation)), ["db-3"]);
}

#[test]
fn the_claim_of_a_lost_volume_is_deleted_although_the_standby_is_gone() {
    let mut observation = without_hosts(healthy_view(), &[2, 3]);
    for serial in [2, 3] {
        observation.claim_of(serial).lost = true;
    }
    assert_eq!(given_up(&planned(&observation)), ["db-3"]);
}

#[test]
fn what_a_node_said_of_its_volume_counts_after_its_pod_has_gone() {
    let mut observation = without_hosts(healthy_view(), &[2, 3]);
    let report = observation.facts(3).report.take();
    let mut live = without_hosts(healthy_view(), &[2]);
    live.said(3).refuses_view = true;
    let mut memory = Tracker::default();
    memory.observe(&live, NOW);
    memory.observe(&observation, NOW);
    let kept = plan(&observation, &mut memory, NOW);
    assert!(given_up(&kept).is_empty(), "{kept}");
    let why = "db-3 refused db-1, and may know more";
    let told = |notice: &Notice| notice.message.contains(why);
    assert!(kept.notices.iter().any(told), "{kept}");
    // Until it says otherwise.
    live.said(3).refuses_view = false;
    memory.observe(&live, NOW);
    observation.facts(3).report = report;
    memory.observe(&observation, NOW);
    let planned = plan(&observation, &mut memory, NOW);
    assert_eq!(given_up(&planned), ["db-3"], "{planned}");
}

#[test]
fn a_connection_that_breaks_off_while_a_node_is_filled_costs_no_other_its_volume() {
    let alone = View::first(cluster_id(), id(1)).go_alone();
    let mut observation = without_hosts(alone.clone(), &[3]);
    let mut memory = Tracker::default();
    memory.observe(&observation, NOW);
    for peer in &mut observation.said(1).peers {
        peer.connected = false;
    }
    memory.observe(&observation, NOW);
    let kept = plan(&observation, &mut memory, NOW);
    assert!(given_up(&kept).is_empty(), "{kept}");
    let later = NOW.plus(Micros::from_millis(limits::POD_STUCK_MS));
    memory.observe(&observation, later);
    let planned = plan(&observation, &mut memory, later);
    assert_eq!(given_up(&planned), ["db-3"], "{planned}");
}

#[test]
fn v11_a_node_above_instances_that_knew_more_is_kept_when_it_is_heard_no_more() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.retain(|name| name != "db-3");
    observation.said(3).refuses_view = true;
    let mut memory = Tracker::default();
    memory.observe(&observation, NOW);
    observation.lose(3);
    memory.observe(&observation, NOW);
    let deletes = |plan: &Plan| {
        let planned = plan.actions.iter();
        planned
            .filter(|it| matches!(&it.action, Action::DeletePod { node, .. } if node == "db-3"))
            .count()
    };
    assert_eq!(deletes(&plan(&observation, &mut memory, NOW)), 0);
    // As it goes otherwise.
    observation.said(3).refuses_view = false;
    let plan = plan(&observation, &mut Tracker::default(), NOW);
    assert_eq!(deletes(&plan), 1, "{plan}");
}
