//! Pods that are replaced, or not, for their volume, their host or a newer specification.

use jiff::{Timestamp, ToSpan};
use standby_api::names;
use standby_core::{Micros, View};
use standby_operator_core::limits::{FILE_SYSTEM_RESIZE_MS, POD_STUCK_MS};
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{Container, HostFacts, LinkState, Observation, Stream};
use standby_operator_core::plan::{Action, Phase, Plan, plan};
use standby_operator_core::policy::Window;

use crate::support::{ObservationExt, TEMPLATE, cluster_id, healthy_view, id, observed, peer};

const NOW: Micros = Micros::from_millis(100_000);

fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

/// The pods and claims that are deleted, as they are printed.
fn deleted(observation: &Observation) -> Vec<String> {
    deleted_by(&planned(observation))
}

/// The same so long after [`NOW`], by an operator that remembers.
fn deleted_after(observation: &Observation, memory: &mut Tracker, millis: u64) -> Vec<String> {
    let now = NOW.plus(Micros::from_millis(millis));
    memory.observe(observation, now);
    deleted_by(&plan(observation, memory, now))
}

fn deleted_by(plan: &Plan) -> Vec<String> {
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

/// The volume of `db-3` has grown ten minutes after its pod was made, and this is so many minutes later.
fn grown(minutes: i64) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.wall = at(10 + minutes);
    let facts = observation.facts(3);
    facts.pvc.as_mut().expect("it has one").resize_pending_since = Some(at(10));
    facts.pod.as_mut().expect("it has one").created_at = Some(at(0));
    observation
}

#[test]
fn a_pod_is_replaced_for_its_file_system_only_when_the_driver_has_not_enlarged_it_for_long() {
    let limit = i64::try_from(FILE_SYSTEM_RESIZE_MS / 60_000).expect("minutes");
    assert!(deleted(&grown(limit - 1)).is_empty());
    assert_eq!(deleted(&grown(limit)), ["delete pod db-3"]);
}

#[test]
fn the_pod_that_mounts_a_grown_volume_anew_is_not_replaced_again() {
    let mut observation = grown(60);
    observation.pod_of(3).created_at = Some(at(20));
    assert!(deleted(&observation).is_empty(), "it has mounted it anew");
    // Nothing runs in the new pod yet, and only a mount ends the claim's condition.
    observation.pod_of(3).container = Container::default();
    observation.facts(3).stream = Stream::None;
    observation.facts(3).report = None;
    assert!(deleted(&observation).is_empty(), "it is being started");
    observation.pod_of(3).created_at = Some(at(0));
    assert!(
        deleted(&observation).is_empty(),
        "it has mounted nothing yet"
    );
}

#[test]
fn a_pod_leaves_a_lost_host_for_the_only_other_one_that_its_volume_can_be_used_on() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    let facts = observation.facts(3);
    facts.host = HostFacts::Gone(Micros(0));
    let claim = facts.pvc.as_mut().expect("it has one");
    claim.bound_to_host = Some("another".into());
    claim.volume_host = HostFacts::Ready;
    assert_eq!(deleted(&observation), ["delete pod db-3 by force"]);
}

#[test]
fn an_outdated_pod_that_works_stays_on_a_cordoned_host_that_its_volume_cannot_leave() {
    let mut observation = observed(Some(healthy_view()));
    let facts = observation.facts(3);
    facts.pvc.as_mut().expect("it has one").bound_to_host = Some("host-3".into());
    observation.pod_of(3).built_from = Some("earlier".into());
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
    observation.pod_of(3).cordoned = true;
    assert!(
        deleted(&observation).is_empty(),
        "a newer one would wait for the host"
    );
    let plan = planned(&observation);
    assert_eq!(
        plan.deferred[0].why,
        "waits: db-3 is on host host-3, which is cordoned, and its pod stays until it is evicted"
    );
}

#[test]
fn a_container_that_has_only_just_ended_brings_no_waiting_change_forward() {
    let mut observation = observed(Some(healthy_view()));
    let window = Window::new("0 3 * * *", "UTC", 60).expect("a window");
    observation.cluster.policy.windows = vec![window];
    observation.wall = Timestamp::UNIX_EPOCH + 12.hours();
    observation.pod_of(3).built_from = Some("earlier".into());
    assert!(deleted(&observation).is_empty(), "the window is closed");
    observation.lose(3);
    observation.pod_of(3).container.exited = true;
    assert!(deleted(&observation).is_empty(), "it starts again at once");
    observation.pod_of(3).waiting_reason = "CrashLoopBackOff: back-off 10s".into();
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
}

#[test]
fn a_corrected_specification_reaches_a_replica_that_runs_and_never_catches_up() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(3).built_from = Some("earlier".into());
    observation.said(1).peers[1].in_snapshot = true;
    let mut memory = Tracker::default();
    let mut after = |millis| deleted_after(&observation, &mut memory, millis);
    assert!(after(0).is_empty(), "it may come to work yet");
    assert_eq!(after(POD_STUCK_MS), ["delete pod db-3"]);
}

#[test]
fn only_a_pod_for_a_volume_that_is_there_brings_a_node_back() {
    let mut observation = observed(Some(healthy_view()));
    let node = || "db-3".to_owned();
    assert!(Action::CreatePod { node: node() }.restarts_existing_node(&observation));
    assert!(!Action::OwnPvc { node: node() }.restarts_existing_node(&observation));
    observation.facts(3).pvc = None;
    assert!(!Action::CreatePod { node: node() }.restarts_existing_node(&observation));
}

#[test]
fn the_standbys_place_does_not_go_to_another_that_has_to_give_it_up_again() {
    let mut observation = observed(Some(healthy_view()));
    let mut fourth = observation.facts(3).clone();
    let report = fourth.report.as_mut().expect("it reports");
    (report.node, report.pod_uid) = (id(4), "pod-4".into());
    let pod = fourth.pod.as_mut().expect("it has one");
    (pod.uid, pod.host) = ("pod-4".into(), Some("host-4".into()));
    observation.nodes.insert("db-4".into(), fourth);
    observation.cluster.wanted.push("db-4".into());
    observation.said(1).peers.push(peer(4));
    // The third has everything already, and is on a host that is being emptied, like the second.
    observation.said(1).peers[1].complete = true;
    for serial in [2, 3] {
        observation.claim_of(serial).bound_to_host = Some(format!("host-{serial}"));
        observation.pod_of(serial).cordoned = true;
    }
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{plan}");
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.to_string().contains("push, await [db-4"), "{plan}");
}

#[test]
fn a_corrected_specification_reaches_a_needed_pod_that_nobody_has_heard_for_long() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(2);
    observation.nodes.remove("db-3");
    observation.said(1).peers.truncate(1);
    observation.said(1).peers[0].connected = false;
    observation.lose(2);
    observation.pod_of(2).since = NOW;
    let mut memory = Tracker::default();
    let mut after = |seen: &Observation, millis| deleted_after(seen, &mut memory, millis);
    assert!(after(&observation, 0).is_empty());
    let same = after(&observation, POD_STUCK_MS);
    assert!(same.is_empty(), "another one would be the same");
    observation.pod_of(2).built_from = Some("earlier".into());
    assert_eq!(after(&observation, POD_STUCK_MS), ["delete pod db-2"]);
    observation.said(1).peers[0].connected = true;
    assert!(after(&observation, POD_STUCK_MS + 1).is_empty());
    observation.said(1).peers[0].connected = false;
    let anew = after(&observation, POD_STUCK_MS + 2);
    assert!(anew.is_empty(), "the primary has just heard it");
}

#[test]
fn a_corrected_specification_reaches_a_standby_that_speaks_and_cannot_follow() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(2);
    observation.nodes.remove("db-3");
    observation.said(1).peers.truncate(1);
    observation.said(1).peers[0].connected = false;
    observation.link(2, LinkState::Silent);
    observation.said(2).at = NOW;
    observation.pod_of(2).built_from = Some("earlier".into());
    let mut memory = Tracker::default();
    let mut after = |seen: &Observation, millis| deleted_after(seen, &mut memory, millis);
    assert!(after(&observation, 0).is_empty(), "it may come yet");
    let late = after(&observation, POD_STUCK_MS);
    assert_eq!(late, ["delete pod db-2"]);
    let peer = &mut observation.said(1).peers[0];
    (peer.connected, peer.in_snapshot, peer.silent) = (true, true, Micros(u64::MAX));
    assert!(after(&observation, POD_STUCK_MS).is_empty(), "it is filled");
    observation.said(1).peers[0].connected = false;
    observation.order(names::ANNOTATION_RESTART, "db-2@pod-2");
    let ordered = after(&observation, POD_STUCK_MS + 1);
    assert_eq!(ordered, ["delete pod db-2"], "nobody waits for it itself");
}

#[test]
fn a_corrected_specification_reaches_a_needed_pod_above_the_number_of_nodes() {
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
    observation.facts(3).stream = Stream::None;
    observation.facts(3).report = None;
    assert!(
        deleted(&observation).is_empty(),
        "another one would be the same"
    );
    observation.pod_of(3).built_from = Some("earlier".into());
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
}

#[test]
fn a_drain_goes_on_when_a_host_has_two_pods_that_can_go_nowhere_else() {
    let mut observation = observed(Some(healthy_view()));
    let mut fourth = observation.facts(3).clone();
    fourth.pvc.as_mut().expect("it has one").bound_to_host = Some("host-3".into());
    fourth.stream = Stream::None;
    fourth.report = None;
    let pod = fourth.pod.as_mut().expect("it has one");
    (pod.host, pod.ready, pod.container) = (None, false, Container::default());
    pod.waiting_reason = "0/3 nodes are available".into();
    observation.nodes.insert("db-4".into(), fourth);
    observation.cluster.wanted.push("db-4".into());
    assert_eq!(
        planned(&observation).min_available,
        Some(2),
        "one more may go"
    );
    observation.nodes.remove("db-3");
    observation.cluster.wanted.remove(2);
    assert_eq!(
        planned(&observation).min_available,
        Some(2),
        "these two are the last"
    );
}

#[test]
fn a_pod_whose_container_ends_again_and_again_is_made_anew_with_its_volume() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    observation.pod_of(3).container.exited = true;
    let long = Micros::from_millis(POD_STUCK_MS);
    observation.said(3).at = Micros(NOW.0 + 1);
    let mut memory = Tracker::default();
    let early = plan(&observation, &mut memory, NOW.plus(long));
    assert!(
        deleted_by(&early).is_empty(),
        "it may start again by itself"
    );
    let now = NOW.plus(long).plus(Micros(1));
    observation.pod_of(3).host_ready_since = now;
    let after_an_outage = plan(&observation, &mut memory, now);
    assert!(
        deleted_by(&after_an_outage).is_empty(),
        "its host was away, and it may start by itself"
    );
    observation.pod_of(3).host_ready_since = Micros(0);
    let late = plan(&observation, &mut memory, now);
    assert_eq!(deleted_by(&late), ["delete pod db-3"]);
    // Its pod is all that keeps a volume that somebody deletes.
    observation.lose(2);
    observation.pod_of(2).container.exited = true;
    observation.pod_of(3).container.exited = false;
    assert_eq!(
        deleted_by(&plan(&observation, &mut memory, now)),
        ["delete pod db-2"]
    );
    observation.claim_of(2).deleting = true;
    let ending = plan(&observation, &mut memory, now);
    assert!(deleted_by(&ending).is_empty(), "{ending}");
}

#[test]
fn a_pod_that_was_made_before_its_volume_and_finds_no_host_is_made_anew() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    observation.claim_of(3).volume = Some("pv-3".into());
    let pod = observation.pod_of(3);
    (pod.host, pod.container) = (None, Container::default());
    assert!(deleted(&observation).is_empty(), "it is being looked at");
    observation.pod_of(3).waiting_reason = "Unschedulable".into();
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
    observation.pod_of(3).pinned_volume = Some("pv-3".into());
    assert!(deleted(&observation).is_empty(), "there is no other host");
    observation.claim_of(3).volume = None;
    assert_eq!(
        deleted(&observation),
        ["delete pod db-3"],
        "it is for a volume that is gone"
    );
}

/// The host of a pod does not answer, and its volume can be used elsewhere.
fn away(serial: u32) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(serial);
    observation.facts(serial).host = HostFacts::NotReady(Micros(0));
    for peer in &mut observation.said(1).peers {
        peer.connected &= peer.node != id(serial);
    }
    observation
}

#[test]
fn no_second_process_is_started_for_one_that_may_still_acknowledge() {
    assert_eq!(deleted(&away(3)), ["delete pod db-3 by force"]);
    let mut heard = away(3);
    heard.said(1).peers[1].connected = true;
    assert!(deleted(&heard).is_empty(), "the primary hears it");
    let mut standby = away(2);
    assert!(
        deleted(&standby).is_empty(),
        "the primary may hear it again"
    );
    standby.facts(2).host = HostFacts::Gone(Micros(0));
    assert_eq!(deleted(&standby), ["delete pod db-2 by force"]);
}

#[test]
fn a_volume_is_not_given_up_before_it_was_looked_up_where_it_can_be_used() {
    let mut observation = away(3);
    let claim = observation.claim_of(3);
    (claim.bound_to_host, claim.volume_host) = (Some("old".into()), HostFacts::Gone(Micros(0)));
    assert_eq!(
        deleted(&observation),
        ["delete claim db-3", "delete pod db-3 by force"]
    );
    observation.claim_of(3).topology_known = false;
    assert!(deleted(&observation).is_empty());
}

#[test]
fn a_pod_whose_container_ends_keeps_its_host_and_volume_from_being_removed() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    observation.pod_of(3).container.exited = true;
    observation.pod_of(3).cordoned = true;
    observation.claim_of(3).bound_to_host = Some("host-3".into());
    for built_from in ["earlier", TEMPLATE] {
        observation.pod_of(3).built_from = Some(built_from.into());
        let now = NOW.plus(Micros::from_millis(2 * POD_STUCK_MS));
        let plan = plan(&observation, &mut Tracker::default(), now);
        assert!(deleted_by(&plan).is_empty(), "{plan}");
    }
}

#[test]
fn the_last_copy_that_stays_is_not_removed_with_its_node() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1)).go_alone()));
    observation.cluster.may_go_alone = true;
    observation.cluster.wanted.truncate(1);
    assert_eq!(
        deleted(&observation),
        ["delete pod db-2", "delete pod db-3"]
    );
    observation.claim_of(1).deleting = true;
    assert!(deleted(&observation).is_empty());
}

#[test]
fn a_primary_whose_volume_goes_is_not_left_alone_by_a_smaller_number_of_nodes() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.may_go_alone = true;
    observation.cluster.wanted.truncate(1);
    assert!(
        planned(&observation)
            .view_to_record()
            .expect("a view")
            .0
            .alone
    );
    observation.claim_of(1).deleting = true;
    let plan = planned(&observation);
    assert!(
        plan.view_to_record().is_none_or(|(next, _)| !next.alone),
        "{plan}"
    );
}

#[test]
fn a_primary_that_works_is_not_started_a_second_time_because_its_host_is_silent() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1)).go_alone()));
    observation.facts(1).host = HostFacts::NotReady(Micros(0));
    observation.pod_of(1).deleting_since = Some(Micros(0));
    assert!(deleted(&observation).is_empty());
    observation.facts(1).host = HostFacts::Gone(Micros(0));
    assert_eq!(deleted(&observation), ["delete pod db-1 by force"]);
}

#[test]
fn a_node_that_is_wanted_no_more_goes_although_its_host_is_dead() {
    let mut observation = away(3);
    observation.cluster.wanted.truncate(2);
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
    observation.pod_of(3).deleting_since = Some(Micros(0));
    assert_eq!(deleted(&observation), ["delete pod db-3 by force"]);
    assert_eq!(
        planned(&observation).min_available,
        Some(1),
        "as of two nodes"
    );
}

#[test]
fn a_node_that_is_wanted_no_more_stands_by_until_another_can() {
    let mut observation = observed(Some(healthy_view().promote(id(2))));
    observation.cluster.wanted = vec!["db-2".into(), "db-3".into()];
    observation.lose(3);
    observation.said(2).peers.retain(|peer| peer.node == id(1));
    let awaited = |observation: &Observation| {
        let actions = planned(observation).actions;
        let pushed = actions
            .into_iter()
            .find_map(|planned| match planned.action {
                Action::PushView { await_nodes, .. } => Some(await_nodes),
                _ => None,
            });
        pushed.expect("nodes are told")
    };
    assert_eq!(awaited(&observation), [id(1)].into());
}

#[test]
fn who_acknowledges_alone_keeps_what_may_stand_by_and_takes_it() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1)).go_alone()));
    observation.cluster.may_go_alone = true;
    observation.cluster.wanted.truncate(2);
    observation.lose(2);
    observation.said(1).peers[0].connected = false;
    observation.said(1).peers[1].complete = true;
    assert!(deleted(&observation).is_empty());
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(3)].into());
    observation.cluster.wanted.truncate(1);
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record(), None, "one copy is enough: {plan}");
}

#[test]
fn a_replica_that_refuses_while_writes_wait_for_it_is_given_up_by_a_person_only() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(2);
    observation.said(1).peers.clear();
    assert!(planned(&observation).options.is_empty());
    observation.knows_more(3);
    let waits = planned(&observation);
    assert_eq!(waits.phase, Phase::Establishing);
    assert!(deleted_by(&waits).is_empty());
    let commands = |plan: Plan| -> Vec<String> {
        let options = plan.options.into_iter();
        options.filter_map(|one| one.command).collect()
    };
    let add = "kubectl scale standbycluster db -n shop --replicas=4";
    let refill = "kubectl delete pvc/db-3 pod/db-3 -n shop --wait=false";
    assert_eq!(commands(waits), [add, refill]);
    let mut surplus = observation.clone();
    surplus.cluster.wanted.truncate(2);
    assert_eq!(commands(planned(&surplus)), [add]);
    // It may have been deleted before anybody knew what is on it.
    observation.claim_of(3).deleting = true;
    assert!(deleted(&observation).is_empty());
}

#[test]
fn the_last_copy_that_refuses_a_lost_primary_is_offered_a_restart_and_then_a_consent() {
    let offered = |observation: &Observation| -> Vec<&str> {
        let options = planned(observation).options.into_iter();
        let of_last = options.filter(|one| one.node.as_deref() == Some("db-3"));
        of_last.map(|one| one.action).collect()
    };
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(1);
    observation.lose(2);
    assert_eq!(offered(&observation), ["acceptDataLoss"]);
    observation.knows_more(3);
    assert_eq!(offered(&observation), ["restart"]);
    observation.recorded = standby_operator_core::observe::Recorded::Absent;
    assert!(offered(&observation).contains(&"restart"));
}

#[test]
fn a_damaged_primary_is_as_good_as_lost_and_the_pod_that_keeps_the_last_copy_stays() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    observation.lose(2);
    observation.knows_more(3);
    let said = observation.said(1);
    said.role = standby_operator_core::observe::NodeRole::Restarted;
    said.refusal = "the commit log is damaged".into();
    said.peers.clear();
    observation.claim_of(3).deleting = true;
    let blocked = planned(&observation);
    let first = &blocked.options[0];
    assert_eq!((first.action, &first.command), ("restart", &None));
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

#[test]
fn only_a_node_that_is_of_no_help_is_offered_to_make_room_and_none_is_made_to() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(2);
    observation.lose(2);
    observation.said(1).peers.retain(|peer| peer.node != id(2));
    let pod = observation.pod_of(2);
    (pod.host, pod.container, pod.since) = (None, Container::default(), NOW);
    let offered_after = |observation: &Observation, millis| {
        let plan = observation.first_plan(NOW.plus(Micros::from_millis(millis)));
        assert!(deleted_by(&plan).is_empty(), "{plan}");
        let mut room = plan
            .options
            .into_iter()
            .filter(|it| it.action == "makeRoom");
        room.next().map(|it| it.node.unwrap_or("a host".into()))
    };
    let offered = |observation: &Observation| offered_after(observation, POD_STUCK_MS);
    assert_eq!(
        offered(&observation).as_deref(),
        Some("a host"),
        "db-3 stands by"
    );
    observation.lose(3);
    observation.said(1).peers.clear();
    assert_eq!(offered_after(&observation, POD_STUCK_MS - 1), None);
    assert_eq!(offered(&observation).as_deref(), Some("db-3"));
    let mut witness = observation.clone();
    witness.knows_more(3);
    assert_eq!(offered(&witness).as_deref(), Some("a host"), "V11");
    observation.claim_of(2).volume_host = HostFacts::NotReady(Micros(0));
    assert_eq!(offered(&observation), None, "room would not help");
}
