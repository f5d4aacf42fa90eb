//! Nodes that refuse their primary (V11) or their own view (V3).

use standby_api::reasons::Phase;
use standby_core::{Epoch, View};
use standby_operator_core::model::{Moment, NodeRole, Observation};
use standby_operator_core::status::status;
use standby_operator_core::tracker::Tracker;

use super::safety::{deletes_pod, with_instances};
use super::{NOW, planned};
use crate::support::{ObservationExt, healthy_view, id, observed, up};

/// `db-1` was promoted with a rolled-back volume, and `db-2` has noticed.
fn rolled_back() -> Observation {
    let view = healthy_view().promote(id(1));
    let mut observation = observed(Some(view));
    observation.cluster.may_go_alone = true;
    observation.report_of(2).refusal = "the primary's log diverges from this one".into();
    observation.report_of(2).refuses_view = true;
    observation.report_of(2).link = Some(up());
    let peers = &mut observation.report_of(1).peers;
    for peer in peers {
        peer.complete = true;
    }
    observation
}

#[test]
fn v11_complete_node_that_refuses_the_primary_is_promoted() {
    let plan = planned(&rolled_back());
    assert_eq!(plan.phase, Phase::FailingOver, "{plan}");
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!((next.epoch, &next.primary), (Epoch(4), &id(2)));
    assert_eq!(
        next.complete,
        [id(2)].into(),
        "the others may be missing its entries"
    );
    assert!(plan.why.contains("db-2 refuses db-1"), "{}", plan.why);
    let former = plan
        .candidates
        .iter()
        .find(|c| c.name == "db-1")
        .expect("listed");
    assert!(!former.promotable, "{}", former.why);
}

#[test]
fn v11_refused_primary_is_unsafe_and_waits_in_manual_mode() {
    let mut observation = rolled_back();
    observation.cluster.automatic = false;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::AwaitingManualFailover, "{plan}");
    assert_eq!(plan.view_to_record(), None);
    let moment = Moment {
        now: NOW,
        wall: jiff::Timestamp::UNIX_EPOCH,
    };
    let status = status(&observation, &plan, &Tracker::default(), None, None, moment);
    let safe = status
        .conditions
        .iter()
        .find(|c| c.type_ == "Safe")
        .expect("the condition is set");
    assert_eq!(
        (safe.status.as_str(), safe.reason.as_str()),
        ("False", "PrimaryLacksCommitted")
    );
}

#[test]
fn v11_refusal_from_an_earlier_epoch_is_ignored() {
    let mut observation = rolled_back();
    observation.report_of(2).view = Some(healthy_view());
    assert_ne!(planned(&observation).phase, Phase::FailingOver);
}

#[test]
fn v11_refusal_by_an_incomplete_node_emits_an_event() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(3).refusal = "the primary's log diverges from this one".into();
    observation.report_of(3).refuses_view = true;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Healthy);
    assert!(
        plan.events
            .iter()
            .any(|n| n.reason.as_str() == "PrimaryDoubted")
    );
}

#[test]
fn v11_surplus_node_ahead_of_the_primary_is_kept() {
    let mut observation = with_instances(observed(Some(healthy_view())), 2);
    observation.report_of(3).refusal = "the primary's log diverges from this one".into();
    observation.report_of(3).refuses_view = true;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Healthy);
    assert!(
        plan.events
            .iter()
            .any(|n| n.reason.as_str() == "PrimaryDoubted")
    );
    assert!(!deletes_pod(&plan, "db-3"), "{plan}");
}

/// `db-1` was rolled back to before it led epoch 2, and has now stored the view of `epoch`.
fn not_led_before(epoch: u64) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    let report = observation.report_of(1);
    report.role = NodeRole::Restarted;
    report.view = report.view.take().map(|view| View {
        epoch: Epoch(epoch),
        ..view
    });
    report.refusal = "this run of its process did not lead the epoch before".into();
    report.refuses_view = true;
    report.peers.clear();
    report.serving = false;
    observation
}

#[test]
fn v3_primary_that_may_have_led_its_view_before_gets_a_new_epoch() {
    let mut observation = not_led_before(2);
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!((next.epoch, &next.primary), (Epoch(3), &id(2)));
    assert!(!next.can_acknowledge());
    // Without another candidate it resumes itself, in either failover mode.
    observation.lose(2);
    for automatic in [true, false] {
        observation.cluster.automatic = automatic;
        let plan = planned(&observation);
        let (next, _) = plan.view_to_record().expect("a view");
        assert_eq!((next.epoch, &next.primary), (Epoch(3), &id(1)), "{plan}");
        assert!(!next.can_acknowledge());
    }
}

#[test]
fn v3_refusal_of_an_earlier_view_does_not_fail_the_next_primary() {
    let plan = planned(&not_led_before(1));
    assert_eq!(plan.phase, Phase::Adopting, "{plan}");
    assert_eq!(plan.view_to_record(), None);
}
