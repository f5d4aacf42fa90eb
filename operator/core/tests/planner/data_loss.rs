//! The options offered when failover is blocked, and data-loss approvals.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Index, Micros, Position, View};
use standby_operator_core::limits;
use standby_operator_core::model::{
    HostFacts, LinkState, Observation, PodFacts, Precondition, Recorded, Stream,
};
use standby_operator_core::plan::{Outcome, Plan, plan};
use standby_operator_core::spec::requests::Requests;
use standby_operator_core::tracker::Tracker;

use super::{LATE, request_outcome, steady_plan};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

/// Both complete nodes have failed. Only `db-3` is left, and its log is shorter.
fn only_a_lagging_replica_left() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    for serial in [1, 2] {
        observation.report_of(serial).last = Position::new(Epoch(2), Index(120));
        observation.report_of(serial).commit = Index(118);
        observation.lose(serial);
        observation.pod_of(serial).container.exited = true;
    }
    observation.report_of(3).last = Position::new(Epoch(2), Index(90));
    observation
}

fn approval(losing: u64) -> String {
    format!(
        r#"{{"cluster":"shop/db","epoch":2,"node":"db-3","losesUpTo":{losing},"by":"ann","why":"both disks burned"}}"#
    )
}

#[test]
fn blocked_failover_lists_the_options_and_their_costs() {
    let plan = steady_plan(&only_a_lagging_replica_left());
    assert_eq!(plan.phase, Phase::FailoverBlocked);
    let options: Vec<String> = plan
        .options
        .iter()
        .map(|c| {
            format!(
                "{} {}: {}",
                c.action.as_str(),
                c.node.as_deref().unwrap_or("-"),
                c.cost
            )
        })
        .collect();
    assert_eq!(
        options,
        [
            "restart db-1: bring db-1 back: loses nothing, if its volume is intact; writes wait \
             until it is back",
            "wait db-2: bring db-2 back: loses nothing, if its volume is intact; writes wait until \
             it is back",
            "acceptDataLoss db-3: LOSES an unknown number of acknowledged entries: db-3 ends at \
             90, and 120 may have been acknowledged, PERHAPS MORE, because no node that was in \
             sync is reachable with all of its data",
        ]
    );
    let loss = &plan.options[2];
    assert_eq!((loss.loses_up_to, loss.epoch), (Some(120), Some(2)));
}

#[test]
fn a_loss_has_a_number_only_while_an_in_sync_node_reports() {
    let cost = |change: fn(&mut Observation)| {
        let mut observation = observed(Some(healthy_view()));
        // The fence keeps the standby from taking over.
        observation.annotate(names::ANNOTATION_FENCE, "db-2");
        observation.report_of(2).last.index = Index(40);
        observation.lose(1);
        observation.pod_of(1).container.exited = true;
        change(&mut observation);
        let plan = steady_plan(&observation);
        let mut options = plan.options.iter();
        let offer = options.find(|option| option.action.as_str() == "acceptDataLoss");
        offer.unwrap_or_else(|| panic!("{plan}")).cost.clone()
    };
    let witnessed = cost(|_| {});
    assert!(witnessed.starts_with("LOSES up to 30 "), "{witnessed}");
    let doubts: [fn(&mut Observation); 4] = [
        // Its last report matches the replica's, as when writes continued behind a partition.
        |observation| {
            observation.report_of(2).last.index = Index(10);
            observation.lose(2);
        },
        |observation| observation.lose(2),
        |observation| observation.report_of(2).log_unconfirmed = true,
        |observation| observation.report_of(2).refusal = "its state is unreadable".into(),
    ];
    for doubt in doubts {
        let cost = cost(doubt);
        assert!(cost.starts_with("LOSES an unknown number of "), "{cost}");
    }
}

#[test]
fn forced_promotion_needs_an_approval_that_covers_the_loss() {
    let mut observation = only_a_lagging_replica_left();
    observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval(119));
    let refused = steady_plan(&observation);
    assert_eq!(refused.view_to_record(), None);
    assert_eq!(
        request_outcome(&refused),
        (
            Outcome::Refused,
            "losesUpTo must be at least 120, the highest entry that may be lost, was 119"
        )
    );
    observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval(120));
    let accepted = steady_plan(&observation);
    let (next, precondition) = accepted.view_to_record().expect("a view");
    assert_eq!((&next.primary, next.epoch), (&id(3), Epoch(3)));
    assert_eq!(next.complete, [id(3)].into());
    let Precondition::DataLoss { record, .. } = precondition else {
        panic!("{precondition:?}");
    };
    assert_eq!(
        (record.from, record.loses_up_to, record.by.as_str()),
        (90, Some(120), "ann")
    );
    assert!(
        accepted
            .events
            .iter()
            .any(|n| n.reason.as_str() == "DataLossAccepted"
                && n.kind == standby_api::reasons::EventType::Warning)
    );
}

#[test]
fn approval_is_refused_for_the_wrong_cluster_epoch_or_node() {
    let refused = |change: (&str, &str), fragment: &str| {
        let mut observation = only_a_lagging_replica_left();
        let text = approval(120).replace(change.0, change.1);
        observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &text);
        let plan = steady_plan(&observation);
        assert_eq!(plan.view_to_record(), None);
        let (outcome, reason) = request_outcome(&plan);
        assert_ne!(outcome, Outcome::Accepted);
        assert!(reason.contains(fragment), "{reason}");
    };
    refused(("shop/db", "other/db"), "cluster must be \"shop/db\"");
    refused(("\"epoch\":2", "\"epoch\":1"), "epoch 1 is past");
    refused(
        ("\"epoch\":2", "\"epoch\":3"),
        "epoch must be the recorded one, 2",
    );
    refused(("db-3", "db-2"), "db-2 has every acknowledged write");
    refused(("db-3", "db-9"), "there is no node db-9");
    refused(("120", "9000000000"), "losesUpTo must be at most");
    // While the primary works, an approval promotes no node.
    let mut healthy = observed(Some(healthy_view()));
    healthy.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval(120));
    let plan = steady_plan(&healthy);
    assert_eq!(plan.view_to_record(), None);
    assert!(
        request_outcome(&plan)
            .1
            .contains("no approval is needed now"),
        "{plan}"
    );
}

#[test]
fn manual_mode_allows_forced_promotion_of_a_lagging_node() {
    let mut observation = only_a_lagging_replica_left();
    observation.cluster.automatic = false;
    observation.node_of(2).stream = Stream::Alive;
    observation.pod_of(2).container.exited = false;
    let waits = steady_plan(&observation);
    assert_eq!(waits.phase, Phase::AwaitingManualFailover);
    let actions: Vec<&str> = waits
        .options
        .iter()
        .map(|choice| choice.action.as_str())
        .collect();
    assert_eq!(actions, ["promote", "restart", "acceptDataLoss"]);
    observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval(120));
    assert_eq!(
        steady_plan(&observation)
            .view_to_record()
            .expect("a view")
            .0
            .primary,
        id(3)
    );
}

#[test]
fn lone_primary_can_be_abandoned_only_when_no_follower_reaches_it() {
    let view = View::first(cluster_id(), id(1)).go_alone();
    let mut observation = observed(Some(view));
    observation.lose(1);
    observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval(10));
    let offered = |plan: &Plan| {
        plan.options
            .iter()
            .any(|option| option.action.as_str() == "acceptDataLoss")
    };
    let suspected = steady_plan(&observation);
    assert_eq!(suspected.phase, Phase::Suspected);
    assert!(
        suspected.why.contains("db-2: reaches it"),
        "{}",
        suspected.why
    );
    assert_eq!(
        suspected.view_to_record(),
        None,
        "the primary still acknowledges writes"
    );
    assert!(!offered(&suspected));
    observation.set_link(2, LinkState::Silent);
    observation.set_link(3, LinkState::Silent);
    observation.cluster.requests = Requests::default();
    assert!(offered(&steady_plan(&observation)));
    observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, &approval(10));
    let accepted = steady_plan(&observation);
    assert_eq!(accepted.view_to_record().expect("a view").0.primary, id(3));
}

#[test]
fn partial_recovery_needs_approval_and_skips_ahead_in_epochs() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    observation.lose(3);
    let text = r#"{"cluster":"shop/db","epoch":2,"by":"ann","why":"db-3 burned"}"#;
    observation.annotate(names::ANNOTATION_ACCEPT_RECOVERY, text);
    let plan = steady_plan(&observation);
    let (next, precondition) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1));
    assert_eq!(next.epoch, Epoch(2 + limits::RECOVERY_EPOCH_MARGIN));
    assert_eq!(precondition.loss().expect("kept").by, "ann");
    observation.annotate(
        names::ANNOTATION_ACCEPT_RECOVERY,
        &text.replace("\"epoch\":2", "\"epoch\":1"),
    );
    let refused = steady_plan(&observation);
    assert_eq!(refused.view_to_record(), None);
    assert_eq!(
        request_outcome(&refused),
        (
            Outcome::Refused,
            "epoch must be 2, the highest that nodes report, was 1"
        )
    );
}

#[test]
fn recovery_onto_a_lagging_node_needs_an_approval_that_names_the_loss() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    observation.lose(1);
    observation.lose(2);
    let approval = |loss: &str| {
        format!(r#"{{"cluster":"shop/db","epoch":2,{loss}"by":"ann","why":"both burned"}}"#)
    };
    let blocked = steady_plan(&observation);
    let offered = blocked
        .options
        .iter()
        .find(|option| option.action.as_str() == "acceptRecovery");
    let offered = offered.expect("the option is offered");
    // The only report is the lagging node's own, which cannot show how much it lacks.
    let cost = &offered.cost;
    assert!(cost.starts_with("LOSES an unknown number of "), "{cost}");
    let at_risk = offered.loses_up_to.expect("the option states the loss");
    let too_little = format!(r#""losesUpTo":{},"#, at_risk - 1);
    for loss in ["", &too_little] {
        observation.annotate(names::ANNOTATION_ACCEPT_RECOVERY, &approval(loss));
        let refused = steady_plan(&observation);
        assert_eq!(refused.view_to_record(), None, "{refused}");
        let (outcome, why) = request_outcome(&refused);
        assert_eq!(outcome, Outcome::Refused);
        assert!(why.starts_with("losesUpTo must be at least"), "{why}");
    }
    let enough = format!(r#""losesUpTo":{at_risk},"#);
    observation.annotate(names::ANNOTATION_ACCEPT_RECOVERY, &approval(&enough));
    let accepted = steady_plan(&observation);
    let (next, precondition) = accepted.view_to_record().expect("a view");
    assert_eq!(next.primary, id(3));
    assert!(precondition.loss().is_some());
}

#[test]
fn unreachable_primary_and_standby_yield_wait_and_restart_options() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    // The standby still reaches the primary, so no intervention is needed.
    assert_eq!(steady_plan(&observation).options, []);
    observation.lose(2);
    let plan = steady_plan(&observation);
    assert_eq!(plan.phase, Phase::Suspected, "{plan}");
    let options: Vec<(&str, Option<&str>, &str)> = plan
        .options
        .iter()
        .map(|choice| {
            let node = choice.node.as_deref();
            (choice.action.as_str(), node, choice.cost.as_str())
        })
        .collect();
    assert_eq!(
        options,
        [
            (
                "wait",
                Some("db-2"),
                "restore connectivity to db-2 (host host-2): loses nothing; it has every \
                 acknowledged \
                 write and takes over at once if db-1 has failed"
            ),
            (
                "wait",
                Some("db-1"),
                "restore connectivity to db-1 (host host-1): loses nothing; if it is working, writes continue meanwhile"
            ),
            (
                "restart",
                Some("db-1"),
                "terminate db-1: loses nothing, if its volume is intact; if it is still working, \
                 writes stop until it or another node with every acknowledged write is back; the \
                 cost of proceeding without them is shown then"
            ),
        ]
    );
    let command = plan.options[2].command.as_deref();
    assert_eq!(command, Some("kubectl delete pod db-1 -n shop"));
    // Once the pod is gone, the cost of a forced promotion is shown.
    observation.node_of(1).pod = None;
    assert_offers_forced_promotion(&observation);
}

#[test]
fn unresponsive_host_is_confirmed_down_by_deleting_its_node_object() {
    let mut observation = observed(Some(healthy_view()));
    for serial in [1, 2] {
        observation.lose(serial);
        observation.node_of(serial).host = HostFacts::NotReady(Micros(0));
    }
    let plan = steady_plan(&observation);
    let restart = plan
        .options
        .iter()
        .find(|choice| choice.action.as_str() == "restart");
    let restart = restart.expect("the option is offered");
    assert_eq!(
        restart.command.as_deref(),
        Some("kubectl delete node host-1")
    );
    assert!(
        restart.cost.contains("only if host host-1 is really down"),
        "{}",
        restart.cost
    );
    observation.node_of(1).pod = None;
    let blocked = steady_plan(&observation);
    let waits = blocked
        .options
        .iter()
        .find(|choice| choice.action.as_str() == "wait");
    let waits = waits.expect("the option is offered");
    assert_eq!(waits.command.as_deref(), Some("kubectl delete node host-2"));
    assert!(waits.cost.contains("permanently down"), "{}", waits.cost);
}

/// Asserts that the primary counts as failed and that a forced promotion is offered.
fn assert_offers_forced_promotion(observation: &Observation) {
    let blocked = steady_plan(observation);
    assert_eq!(blocked.phase, Phase::FailoverBlocked, "{blocked}");
    let offers = |action| {
        blocked
            .options
            .iter()
            .any(|choice| choice.action.as_str() == action)
    };
    assert!(offers("acceptDataLoss"), "{blocked}");
}

#[test]
fn primary_stays_failed_while_its_replacement_pod_is_pending() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    observation.lose(2);
    observation.node_of(1).host = HostFacts::NotReady(Micros(0));
    observation.node_of(2).host = HostFacts::NotReady(Micros(0));
    assert_eq!(steady_plan(&observation).phase, Phase::Suspected);
    // The operator recreated the pod, but it cannot start: its volume is on the lost host.
    *observation.pod_of(1) = PodFacts {
        uid: "pod-1b".into(),
        ..PodFacts::default()
    };
    observation.node_of(1).stream = Stream::None;
    assert_offers_forced_promotion(&observation);
    // A new operator has no report from the previous pod.
    observation.node_of(1).report = None;
    assert_offers_forced_promotion(&observation);
}

#[test]
fn primary_stays_failed_while_its_replacement_pod_is_unreachable() {
    let mut observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    tracker.observe(&observation, Micros(0));
    let _ = plan(&observation, &mut tracker, Micros(0));
    // A new pod has a new stream, and the reports of the old stream are dropped with it.
    observation.pod_of(1).uid = "pod-1b".into();
    for serial in [1, 2] {
        observation.lose(serial);
        observation.node_of(serial).report = None;
    }
    tracker.observe(&observation, LATE);
    let blocked = plan(&observation, &mut tracker, LATE);
    assert_eq!(blocked.phase, Phase::FailoverBlocked, "{blocked}");
    let offers = |action| {
        blocked
            .options
            .iter()
            .any(|choice| choice.action.as_str() == action)
    };
    assert!(offers("acceptDataLoss"), "{blocked}");
}
