//! The phase, actions and reasons of the plan in each basic situation.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Index, Micros, View, VolumeId};
use standby_operator_core::model::{
    Action, HostFacts, LinkState, NodeRole, Observation, PvcFacts, Recorded, Stream, WriteStall,
};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::{NOW, planned};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

/// The printed plan, without the candidates.
pub(super) fn text(observation: &Observation) -> String {
    let mut plan = planned(observation);
    plan.candidates.clear();
    plan.to_string()
}

#[test]
fn healthy_cluster_only_gets_its_view_and_endpoint() {
    assert_eq!(
        text(&observed(Some(healthy_view()))),
        "Healthy: db-1 replicates synchronously to db-2\n\
         - push, await []\n    because every node must know the recorded view\n\
         - publish db-1 at 10.0.0.1\n    because db-1 is primary in epoch 2\n"
    );
}

#[test]
fn first_view_names_the_first_node_when_all_volumes_are_new() {
    assert_eq!(
        text(&observed(None)),
        "FirstView: there is no view, and every node reports a volume that never had one\n\
         - record epoch 1 primary db-1 synchronous [] complete [db-1]\n    \
         because there is no view, and every node reports a volume that never had one\n\
         ! Normal FirstView: db-1 becomes primary\n"
    );
}

#[test]
fn first_view_waits_for_every_node() {
    let mut observation = observed(None);
    observation.lose(3);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::AwaitingNodes);
    assert!(plan.why.ends_with("db-3 has not reported"), "{}", plan.why);
    assert_eq!(plan.view_to_record(), None);
}

#[test]
fn unknown_view_is_not_treated_as_absent() {
    let mut observation = observed(None);
    observation.recorded = Recorded::Unknown;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::ViewUnknown);
    assert!(
        plan.actions
            .iter()
            .all(|planned| !planned.action.is_on_failover_path())
    );
}

#[test]
fn missing_view_is_recovered_above_the_highest_epoch() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Recovering);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!((next.epoch, next.can_acknowledge()), (Epoch(3), false));
    assert_eq!(next.primary, id(1), "a working primary stays");
}

#[test]
fn missing_view_is_not_recovered_while_a_node_is_unreachable() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    observation.lose(3);
    assert_eq!(
        text(&observation),
        "RecoveryBlocked: there is no view object, but nodes have adopted epoch 2; recovery \
         without loss needs every node: db-3 is unreachable\n\
         - push, await []\n    because nodes need to know where their peers are\n\
         ! Warning ActionNeeded: there is no view object, but nodes have adopted epoch 2; \
         recovery without loss needs every node: db-3 is unreachable\n\
         ? wait db-3: bring db-3 back so that it can report: loses nothing; writes continue \
         meanwhile if the primary is working\n\
         ? acceptRecovery db-1: MAY LOSE writes acknowledged after epoch 2 by unreachable nodes \
         (db-3); the current primary keeps its role\n"
    );
}

#[test]
fn stale_view_is_recovered_above_the_adopted_epoch() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::View(View::first(cluster_id(), id(1)));
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Recovering);
    assert_eq!(plan.view_to_record().expect("a view").0.epoch, Epoch(3));
}

#[test]
fn terminated_primary_fails_over_to_the_standby() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    observation.pod_of(1).container.exit_reason = "exit code 137".into();
    assert_eq!(
        text(&observation),
        "FailingOver: Kubernetes reports the container of db-1 as terminated (exit code 137)\n\
         - record epoch 3 primary db-2 synchronous [] complete [db-1, db-2]\n    because \
         Kubernetes reports the container of db-1 as terminated (exit code 137)\n\
         ! Warning Failover: db-2 takes over from db-1 in epoch 3: Kubernetes reports the \
         container \
         of db-1 as terminated (exit code 137)\n"
    );
}

#[test]
fn primary_lost_only_by_the_operator_stays() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Suspected);
    assert_eq!(
        plan.why,
        "only the operator has lost db-1 (operator: connection refused; db-2: reaches it): this is not a failure"
    );
    assert_eq!(plan.view_to_record(), None);
}

#[test]
fn primary_lost_by_operator_and_standby_is_failed_over() {
    for state in [LinkState::Refused, LinkState::NotPrimary] {
        let mut observation = observed(Some(healthy_view()));
        observation.lose(1);
        observation.set_link(2, state);
        assert_eq!(planned(&observation).phase, Phase::FailingOver, "{state:?}");
    }
}

#[test]
fn short_link_silence_does_not_confirm_a_failure() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.set_link(2, LinkState::Silent);
    let link = observation.report_of(2).link.as_mut().expect("just set");
    link.silent = Micros::from_millis(1_400);
    link.phi = 9.0;
    assert_eq!(planned(&observation).phase, Phase::Suspected);
    observation
        .report_of(2)
        .link
        .as_mut()
        .expect("just set")
        .silent = Micros::from_millis(1_600);
    assert_eq!(planned(&observation).phase, Phase::FailingOver);
}

#[test]
fn restarted_primary_resumes_only_if_no_other_node_can_lead() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).role = NodeRole::Restarted;
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(2));
    observation.lose(2);
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(1));
}

#[test]
fn primary_with_a_stuck_disk_is_failed_over() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).stall = Some(WriteStall {
        waiting: Micros::from_millis(3_000),
        local_disk: true,
        nodes: vec![],
    });
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::FailingOver);
    assert!(
        plan.why.contains("its own disk for 3000 ms"),
        "{}",
        plan.why
    );
}

#[test]
fn primary_with_stuck_apply_is_failed_over_once_its_standby_is_ahead() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).applying = Micros::from_millis(30_000);
    assert_eq!(
        planned(&observation).phase,
        Phase::Healthy,
        "the standby is equally slow"
    );
    observation.report_of(2).applied = Index(11);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::FailingOver, "{plan}");
    assert!(plan.why.contains("has been stuck for 30000 ms"), "{plan}");
    observation.report_of(1).applying = Micros::from_millis(29_999);
    assert_eq!(
        planned(&observation).phase,
        Phase::Healthy,
        "the standby may only be slightly faster"
    );
}

#[test]
fn replica_is_never_promoted() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.lose(2);
    observation.pod_of(1).container.exited = true;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::FailoverBlocked);
    assert_eq!(plan.view_to_record(), None);
    let replica = plan
        .candidates
        .iter()
        .find(|c| c.name == "db-3")
        .expect("listed");
    assert!(!replica.promotable);
    assert_eq!(
        replica.why,
        "it may lack acknowledged writes: not complete in epoch 2"
    );
}

#[test]
fn endpoint_is_withdrawn_only_after_failover_stays_blocked() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.lose(2);
    observation.pod_of(1).container.exited = true;
    let mut tracker = Tracker::default();
    let withdraws = |plan: &Plan| {
        plan.actions
            .iter()
            .any(|p| p.action == Action::WithdrawEndpoint)
    };
    let first = plan(&observation, &mut tracker, NOW);
    assert!(!withdraws(&first));
    assert_eq!(first.requeue_after, Micros::from_millis(1_000));
    assert!(withdraws(&plan(
        &observation,
        &mut tracker,
        NOW.plus(first.requeue_after)
    )));
}

#[test]
fn switchover_steps_down_first_and_promotes_when_drained() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).wants_switchover = true;
    let in_epoch_for = |millis: u64| {
        let mut tracker = Tracker::default();
        tracker.observe(&observation, Micros(NOW.0 - Micros::from_millis(millis).0));
        tracker.observe(&observation, NOW);
        let mut plan = plan(&observation, &mut tracker, NOW);
        plan.candidates.clear();
        plan.to_string()
    };
    let early = in_epoch_for(399);
    assert!(
        !early.contains("step down"),
        "V5: leases of the epoch before: {early}"
    );
    assert_eq!(
        in_epoch_for(400),
        "HandingOver: db-1 is shutting down and asks for a switchover\n\
         - step down db-1 in epoch 2\n    because db-1 is shutting down and asks for a switchover\n\
         - push, await []\n    because every node must know the recorded view\n\
         - publish db-1 at 10.0.0.1\n    because db-1 is primary in epoch 2\n\
         ! Normal Switchover: db-1 steps down: db-1 is shutting down and asks for a switchover\n"
    );
    observation.report_of(1).role = NodeRole::SteppedDown;
    assert_eq!(planned(&observation).view_to_record(), None);
    observation.report_of(1).drained = true;
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(2));
}

#[test]
fn primary_does_not_step_down_without_a_successor() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(1).deleting_since = Some(NOW);
    observation.lose(2);
    let plan = planned(&observation);
    assert!(
        plan.why.contains("no synchronous node can take over"),
        "{}",
        plan.why
    );
    assert!(
        !plan
            .actions
            .iter()
            .any(|p| matches!(p.action, Action::StepDown { .. }))
    );
}

#[test]
fn manual_mode_waits_for_a_promote_request_of_the_current_epoch() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.automatic = false;
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    assert_eq!(planned(&observation).phase, Phase::AwaitingManualFailover);
    for ignored in ["db-2@1", "db-3@2"] {
        observation.annotate(names::ANNOTATION_PROMOTE, ignored);
        assert_eq!(
            planned(&observation).phase,
            Phase::AwaitingManualFailover,
            "{ignored}"
        );
    }
    observation.annotate(names::ANNOTATION_PROMOTE, "db-2@2");
    assert_eq!(planned(&observation).phase, Phase::FailingOver);
}

#[test]
fn missing_pod_and_pvc_are_created() {
    let mut observation = observed(Some(healthy_view()));
    observation.nodes.remove("db-3");
    let text = text(&observation);
    assert!(text.contains("- create PVC db-3\n"), "{text}");
    assert!(text.contains("- create pod db-3\n"), "{text}");
    let event = "! Normal PodCreated: create pod db-3: the node has no pod\n";
    assert!(text.contains(event), "{text}");
}

#[test]
fn surplus_node_runs_while_the_view_needs_it() {
    let view = View {
        complete: [id(1), id(3)].into(),
        ..healthy_view().promote(id(1))
    };
    let mut observation = observed(Some(view));
    observation.cluster.wanted.truncate(2);
    // The volume of db-1 was lost, and the pod of db-3 was lost with its host.
    observation.report_of(1).node.volume = VolumeId("00000000000000aa".into());
    let gone = observation.node_of(3);
    (gone.pod, gone.report) = (None, None);
    gone.stream = Stream::None;
    let text = text(&observation);
    let created = "- create pod db-3\n    because it is above spec.instances, but the view names \
        it as \
                complete\n";
    assert!(text.contains(created), "{text}");
}

#[test]
fn pvc_of_a_complete_node_is_kept_when_its_host_is_gone() {
    for (serial, deletes) in [(2, false), (3, true)] {
        let mut observation = observed(Some(healthy_view()));
        // Only the operator has lost the standby, so the phase stays Healthy.
        observation.lose(serial);
        observation.report_of(1).peers[1].connected = false;
        let facts = observation.node_of(serial);
        facts.host = HostFacts::Gone(Micros(0));
        facts.pvc = Some(PvcFacts {
            owned: true,
            bound_to_host: Some("h".into()),
            topology_known: true,
            ..PvcFacts::default()
        });
        let plan = planned(&observation);
        let deleted = plan
            .actions
            .iter()
            .any(|p| matches!(p.action, Action::DeletePvc { .. }));
        assert_eq!(deleted, deletes, "db-{serial}: {plan}");
    }
}
