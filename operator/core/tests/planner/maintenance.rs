//! When pods are replaced because of their volume, their host or a changed spec.

use jiff::{Timestamp, ToSpan};
use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Micros, View};
use standby_operator_core::limits::{FILE_SYSTEM_RESIZE_MS, POD_STUCK_MS};
use standby_operator_core::model::{Action, Container, HostFacts, LinkState, Observation, Stream};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::spec::policy::Window;
use standby_operator_core::tracker::Tracker;

use super::{NOW, planned};
use crate::support::{ObservationExt, TEMPLATE, cluster_id, healthy_view, id, observed, peer};

/// The pod and PVC deletions in the plan, as printed.
pub(super) fn deleted(observation: &Observation) -> Vec<String> {
    deleted_by(&planned(observation))
}

/// The deletions planned `millis` after [`NOW`] by an operator that keeps its tracker.
fn deleted_after(observation: &Observation, tracker: &mut Tracker, millis: u64) -> Vec<String> {
    let now = NOW.plus(Micros::from_millis(millis));
    tracker.observe(observation, now);
    deleted_by(&plan(observation, tracker, now))
}

pub(super) fn deleted_by(plan: &Plan) -> Vec<String> {
    let deletes =
        |action: &Action| matches!(action, Action::DeletePod { .. } | Action::DeletePvc { .. });
    let planned = plan.actions.iter().map(|planned| &planned.action);
    planned
        .filter(|action| deletes(action))
        .map(ToString::to_string)
        .collect()
}

fn at(minutes: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + minutes.minutes()
}

/// The volume of `db-3` was expanded ten minutes after its pod was created, `minutes` ago.
fn expanded(minutes: i64) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.wall = at(10 + minutes);
    let facts = observation.node_of(3);
    facts
        .pvc
        .as_mut()
        .expect("the fixture has it")
        .resize_pending_since = Some(at(10));
    facts.pod.as_mut().expect("the fixture has it").created_at = Some(at(0));
    observation
}

#[test]
fn pod_is_replaced_for_a_file_system_resize_only_after_a_timeout() {
    let limit = i64::try_from(FILE_SYSTEM_RESIZE_MS / 60_000).expect("minutes");
    assert!(deleted(&expanded(limit - 1)).is_empty());
    assert_eq!(deleted(&expanded(limit)), ["delete pod db-3"]);
}

#[test]
fn pod_that_remounted_an_expanded_volume_is_not_replaced_again() {
    let mut observation = expanded(60);
    observation.pod_of(3).created_at = Some(at(20));
    assert!(
        deleted(&observation).is_empty(),
        "the pod has remounted the volume"
    );
    // The new pod is not running yet, and only a mount clears the PVC's condition.
    observation.pod_of(3).container = Container::default();
    observation.node_of(3).stream = Stream::None;
    observation.node_of(3).report = None;
    assert!(deleted(&observation).is_empty(), "the pod is starting");
    observation.pod_of(3).created_at = Some(at(0));
    assert!(
        deleted(&observation).is_empty(),
        "the pod has not mounted the volume yet"
    );
}

#[test]
fn pod_moves_from_a_lost_host_to_the_only_other_host_of_its_volume() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    let facts = observation.node_of(3);
    facts.host = HostFacts::Gone(Micros(0));
    let pvc = facts.pvc.as_mut().expect("the fixture has it");
    pvc.bound_to_host = Some("another".into());
    pvc.volume_host = HostFacts::Ready;
    assert_eq!(deleted(&observation), ["delete pod db-3 by force"]);
}

#[test]
fn outdated_pod_stays_on_a_cordoned_host_that_its_volume_cannot_leave() {
    let mut observation = observed(Some(healthy_view()));
    let facts = observation.node_of(3);
    facts
        .pvc
        .as_mut()
        .expect("the fixture has it")
        .bound_to_host = Some("host-3".into());
    observation.pod_of(3).built_from = Some("earlier".into());
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
    observation.pod_of(3).cordoned = true;
    assert!(
        deleted(&observation).is_empty(),
        "a new pod would stay pending"
    );
    let plan = planned(&observation);
    assert_eq!(
        plan.deferred[0].why,
        "waiting: db-3 is on host host-3, which is cordoned, and its pod stays until it is evicted"
    );
}

#[test]
fn single_container_exit_does_not_bypass_the_maintenance_window() {
    let mut observation = observed(Some(healthy_view()));
    let window = Window::new("0 3 * * *", "UTC", 60).expect("valid window");
    observation.cluster.policy.windows = vec![window];
    observation.wall = Timestamp::UNIX_EPOCH + 12.hours();
    observation.pod_of(3).built_from = Some("earlier".into());
    assert!(deleted(&observation).is_empty(), "the window is closed");
    observation.lose(3);
    observation.pod_of(3).container.exited = true;
    assert!(
        deleted(&observation).is_empty(),
        "the container restarts immediately"
    );
    observation.pod_of(3).waiting_reason = "CrashLoopBackOff: back-off 10s".into();
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
}

#[test]
fn corrected_spec_reaches_a_replica_that_never_catches_up() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(3).built_from = Some("earlier".into());
    observation.report_of(1).peers[1].in_snapshot = true;
    let mut tracker = Tracker::default();
    let mut after = |millis| deleted_after(&observation, &mut tracker, millis);
    assert!(after(0).is_empty(), "the replica may still catch up");
    assert_eq!(after(POD_STUCK_MS), ["delete pod db-3"]);
}

#[test]
fn only_creating_a_pod_for_an_existing_pvc_restarts_a_node() {
    let mut observation = observed(Some(healthy_view()));
    let node = || "db-3".to_owned();
    let revision = Revision::Desired;
    assert!(
        Action::CreatePod {
            node: node(),
            revision,
            may_share_host: false,
        }
        .restarts_existing_node(&observation)
    );
    assert!(!Action::OwnPvc { node: node() }.restarts_existing_node(&observation));
    observation.node_of(3).pvc = None;
    assert!(
        !Action::CreatePod {
            node: node(),
            revision,
            may_share_host: false,
        }
        .restarts_existing_node(&observation)
    );
}

#[test]
fn standby_role_skips_a_node_that_is_also_being_drained() {
    let mut observation = observed(Some(healthy_view()));
    let mut fourth = observation.node_of(3).clone();
    let report = fourth.report.as_mut().expect("the node has a report");
    (report.node, report.pod_uid) = (id(4), "pod-4".into());
    let pod = fourth.pod.as_mut().expect("the fixture has it");
    (pod.uid, pod.host) = ("pod-4".into(), Some("host-4".into()));
    observation.nodes.insert("db-4".into(), fourth);
    observation.cluster.wanted.push("db-4".into());
    observation.report_of(1).peers.push(peer(4));
    // db-3 is already in sync, but its host is cordoned, like that of db-2.
    observation.report_of(1).peers[1].complete = true;
    for serial in [2, 3] {
        observation.pvc_of(serial).bound_to_host = Some(format!("host-{serial}"));
        observation.pod_of(serial).cordoned = true;
    }
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{plan}");
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.to_string().contains("push, await [db-4"), "{plan}");
}

#[test]
fn corrected_spec_reaches_a_needed_pod_that_stays_unreachable() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(2);
    observation.nodes.remove("db-3");
    observation.report_of(1).peers.truncate(1);
    observation.report_of(1).peers[0].connected = false;
    observation.lose(2);
    observation.pod_of(2).since = NOW;
    let mut tracker = Tracker::default();
    let mut after =
        |observation: &Observation, millis| deleted_after(observation, &mut tracker, millis);
    assert!(after(&observation, 0).is_empty());
    let same = after(&observation, POD_STUCK_MS);
    assert!(same.is_empty(), "a new pod would be identical");
    observation.pod_of(2).built_from = Some("earlier".into());
    assert_eq!(after(&observation, POD_STUCK_MS), ["delete pod db-2"]);
    observation.report_of(1).peers[0].connected = true;
    assert!(after(&observation, POD_STUCK_MS + 1).is_empty());
    observation.report_of(1).peers[0].connected = false;
    let reset = after(&observation, POD_STUCK_MS + 2);
    assert!(reset.is_empty(), "the primary was just connected to it");
}

#[test]
fn corrected_spec_reaches_a_standby_that_reports_but_cannot_follow() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(2);
    observation.nodes.remove("db-3");
    observation.report_of(1).peers.truncate(1);
    observation.report_of(1).peers[0].connected = false;
    observation.set_link(2, LinkState::Silent);
    observation.report_of(2).at = NOW;
    observation.pod_of(2).built_from = Some("earlier".into());
    let mut tracker = Tracker::default();
    let mut after =
        |observation: &Observation, millis| deleted_after(observation, &mut tracker, millis);
    assert!(
        after(&observation, 0).is_empty(),
        "the standby may still connect"
    );
    let late = after(&observation, POD_STUCK_MS);
    assert_eq!(late, ["delete pod db-2"]);
    let peer = &mut observation.report_of(1).peers[0];
    (peer.connected, peer.in_snapshot, peer.silent) = (true, true, Micros(u64::MAX));
    assert!(
        after(&observation, POD_STUCK_MS).is_empty(),
        "the standby is resyncing"
    );
    observation.report_of(1).peers[0].connected = false;
    observation.annotate(names::ANNOTATION_RESTART, "db-2@pod-2");
    let requested = after(&observation, POD_STUCK_MS + 1);
    assert_eq!(
        requested,
        ["delete pod db-2"],
        "a requested restart does not wait for the failed node"
    );
}

#[test]
fn corrected_spec_reaches_a_needed_surplus_pod() {
    let view = View {
        complete: [id(1), id(3)].into(),
        ..healthy_view().promote(id(1))
    };
    let mut observation = observed(Some(view));
    observation.cluster.wanted.truncate(2);
    assert!(deleted(&observation).is_empty());
    let pod = observation.pod_of(3);
    pod.container = Container::default();
    pod.waiting_reason = "ImagePullBackOff".into();
    observation.node_of(3).stream = Stream::None;
    observation.node_of(3).report = None;
    assert!(
        deleted(&observation).is_empty(),
        "a new pod would be identical"
    );
    observation.pod_of(3).built_from = Some("earlier".into());
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
}

#[test]
fn drain_proceeds_when_two_pods_are_pinned_to_one_host() {
    let mut observation = observed(Some(healthy_view()));
    let mut fourth = observation.node_of(3).clone();
    fourth
        .pvc
        .as_mut()
        .expect("the fixture has it")
        .bound_to_host = Some("host-3".into());
    fourth.stream = Stream::None;
    fourth.report = None;
    let pod = fourth.pod.as_mut().expect("the fixture has it");
    (pod.host, pod.ready, pod.container) = (None, false, Container::default());
    pod.waiting_reason = "0/3 nodes are available".into();
    observation.nodes.insert("db-4".into(), fourth);
    observation.cluster.wanted.push("db-4".into());
    assert_eq!(
        planned(&observation).min_available,
        Some(2),
        "one more pod may be evicted"
    );
    observation.nodes.remove("db-3");
    observation.cluster.wanted.remove(2);
    assert_eq!(
        planned(&observation).min_available,
        Some(2),
        "the last two pods must stay"
    );
}

#[test]
fn crash_looping_pod_is_recreated_with_its_volume() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    observation.pod_of(3).container.exited = true;
    let long = Micros::from_millis(POD_STUCK_MS);
    observation.report_of(3).at = Micros(NOW.0 + 1);
    let mut tracker = Tracker::default();
    let early = plan(&observation, &mut tracker, NOW.plus(long));
    assert!(
        deleted_by(&early).is_empty(),
        "the container may still restart"
    );
    let now = NOW.plus(long).plus(Micros(1));
    observation.pod_of(3).host_ready_since = now;
    let after_an_outage = plan(&observation, &mut tracker, now);
    assert!(
        deleted_by(&after_an_outage).is_empty(),
        "the host has just returned, so the container may still restart"
    );
    observation.pod_of(3).host_ready_since = Micros(0);
    observation.pod_of(3).unready_since = Some(now);
    let after_a_reboot = plan(&observation, &mut tracker, now);
    assert!(
        deleted_by(&after_a_reboot).is_empty(),
        "the pod was ready until just now"
    );
    observation.pod_of(3).unready_since = None;
    let late = plan(&observation, &mut tracker, now);
    assert_eq!(deleted_by(&late), ["delete pod db-3"]);
    // Only the pod protects a volume whose PVC is being deleted.
    observation.lose(2);
    observation.pod_of(2).container.exited = true;
    observation.pod_of(3).container.exited = false;
    assert_eq!(
        deleted_by(&plan(&observation, &mut tracker, now)),
        ["delete pod db-2"]
    );
    observation.pvc_of(2).deleting = true;
    let deleting = plan(&observation, &mut tracker, now);
    assert!(deleted_by(&deleting).is_empty(), "{deleting}");
}

#[test]
fn unschedulable_pod_that_predates_its_volume_is_recreated() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    observation.pvc_of(3).volume = Some("pv-3".into());
    let pod = observation.pod_of(3);
    (pod.host, pod.container) = (None, Container::default());
    assert!(
        deleted(&observation).is_empty(),
        "the scheduler has not decided yet"
    );
    observation.pod_of(3).waiting_reason = "Unschedulable".into();
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
    observation.pod_of(3).pinned_volume = Some("pv-3".into());
    assert!(deleted(&observation).is_empty(), "there is no other host");
    observation.pvc_of(3).volume = None;
    assert_eq!(
        deleted(&observation),
        ["delete pod db-3"],
        "the pod is pinned to a volume that is gone"
    );
}

/// The pod's host is unresponsive, and its volume can be attached elsewhere.
pub(super) fn on_unresponsive_host(serial: u32) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(serial);
    observation.node_of(serial).host = HostFacts::NotReady(Micros(0));
    for peer in &mut observation.report_of(1).peers {
        peer.connected &= peer.node != id(serial);
    }
    observation
}

#[test]
fn pod_that_may_still_acknowledge_is_not_force_deleted() {
    assert_eq!(
        deleted(&on_unresponsive_host(3)),
        ["delete pod db-3 by force"]
    );
    let mut connected = on_unresponsive_host(3);
    connected.report_of(1).peers[1].connected = true;
    assert!(
        deleted(&connected).is_empty(),
        "the primary is still connected to it"
    );
    let mut standby = on_unresponsive_host(2);
    assert!(
        deleted(&standby).is_empty(),
        "the standby may reconnect to the primary"
    );
    standby.node_of(2).host = HostFacts::Gone(Micros(0));
    assert_eq!(deleted(&standby), ["delete pod db-2 by force"]);
}

#[test]
fn volume_is_not_discarded_before_its_topology_is_known() {
    let mut observation = on_unresponsive_host(3);
    let pvc = observation.pvc_of(3);
    (pvc.bound_to_host, pvc.volume_host) = (Some("old".into()), HostFacts::Gone(Micros(0)));
    assert_eq!(
        deleted(&observation),
        ["delete PVC db-3", "delete pod db-3 by force"]
    );
    observation.pvc_of(3).topology_known = false;
    assert!(deleted(&observation).is_empty());
}

#[test]
fn crashed_pod_is_kept_on_a_cordoned_host_that_holds_its_volume() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    observation.pod_of(3).container.exited = true;
    observation.pod_of(3).cordoned = true;
    observation.pvc_of(3).bound_to_host = Some("host-3".into());
    for built_from in ["earlier", TEMPLATE] {
        observation.pod_of(3).built_from = Some(built_from.into());
        let now = NOW.plus(Micros::from_millis(2 * POD_STUCK_MS));
        let plan = plan(&observation, &mut Tracker::default(), now);
        assert!(deleted_by(&plan).is_empty(), "{plan}");
    }
}

#[test]
fn working_primary_on_an_unresponsive_host_is_not_force_deleted() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1)).go_alone()));
    observation.node_of(1).host = HostFacts::NotReady(Micros(0));
    observation.pod_of(1).deleting_since = Some(Micros(0));
    assert!(deleted(&observation).is_empty());
    observation.node_of(1).host = HostFacts::Gone(Micros(0));
    assert_eq!(deleted(&observation), ["delete pod db-1 by force"]);
}

#[test]
fn refusing_replica_that_blocks_writes_is_never_discarded_automatically() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(2);
    observation.report_of(1).peers.clear();
    assert!(planned(&observation).options.is_empty());
    observation.refuse_primary(3);
    let waits = planned(&observation);
    assert_eq!(waits.phase, Phase::Establishing);
    assert!(deleted_by(&waits).is_empty());
    let commands = |plan: Plan| -> Vec<String> {
        let options = plan.options.into_iter();
        options.filter_map(|one| one.command).collect()
    };
    let add = "kubectl scale standbycluster db -n shop --replicas=4";
    let resync = "kubectl delete pvc/db-3 pod/db-3 -n shop --wait=false";
    assert_eq!(commands(waits), [add, resync]);
    let mut surplus = observation.clone();
    surplus.cluster.wanted.truncate(2);
    assert_eq!(commands(planned(&surplus)), [add]);
    // The PVC may have been deleted before its contents were known.
    observation.pvc_of(3).deleting = true;
    assert!(deleted(&observation).is_empty());
}

#[test]
fn last_copy_that_refuses_a_lost_primary_is_offered_a_restart_first() {
    let offered = |observation: &Observation| -> Vec<&str> {
        let options = planned(observation).options.into_iter();
        let of_last = options.filter(|one| one.node.as_deref() == Some("db-3"));
        of_last.map(|one| one.action.as_str()).collect()
    };
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(1);
    observation.lose(2);
    assert_eq!(offered(&observation), ["acceptDataLoss"]);
    observation.refuse_primary(3);
    assert_eq!(offered(&observation), ["restart"]);
    observation.recorded = standby_operator_core::model::Recorded::Absent;
    assert!(offered(&observation).contains(&"restart"));
}

#[test]
fn damaged_primary_counts_as_lost_and_the_last_copy_keeps_its_pod() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(2);
    observation.refuse_primary(3);
    let report = observation.report_of(1);
    report.role = standby_operator_core::model::NodeRole::Restarted;
    report.refusal = "the commit log is damaged".into();
    report.peers.clear();
    observation.pvc_of(3).deleting = true;
    let blocked = planned(&observation);
    let first = &blocked.options[0];
    assert_eq!((first.action.as_str(), &first.command), ("restart", &None));
    assert!(
        first.cost.starts_with("DO NOT delete pod db-3"),
        "{blocked}"
    );
    observation.lose(3);
    observation.pod_of(3).container = Container {
        exited: true,
        ..Container::default()
    };
    assert!(deleted(&observation).is_empty());
}
