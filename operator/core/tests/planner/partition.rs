//! A primary that the operator hears and no other node does.

use standby_core::{Micros, View};
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{LinkState, Observation};
use standby_operator_core::plan::{Phase, Plan, plan};

use crate::support::{ObservationExt, healthy_view, id, observed};

/// What is different.
type Happens = fn(&mut Observation);

const NOW: Micros = Micros::from_millis(400_000);

fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

/// `db-1` leads with `db-2`, and for so long neither it and `db-2` nor it and `db-3` have heard each other.
fn cut_off(view: View, silent_ms: u64) -> Observation {
    let mut observation = observed(Some(view));
    let silent = Micros::from_millis(silent_ms);
    for serial in [2, 3] {
        observation.link(serial, LinkState::Silent);
        let link = observation.said(serial).link.as_mut().expect("just set");
        (link.silent, link.phi) = (silent, 20.0);
    }
    for peer in &mut observation.said(1).peers {
        (peer.connected, peer.silent) = (false, silent);
    }
    observation
}

#[test]
fn a_primary_that_only_the_operator_hears_is_replaced_by_one_that_others_may_hear() {
    let plan = planned(&cut_off(healthy_view(), 3_000));
    assert_eq!(plan.phase, Phase::FailingOver, "{plan}");
    let why = "db-1 hears no other node, and db-2 and db-3 have lost it";
    assert_eq!(plan.why, why);
    let next = plan.view_to_record().expect("a promotion").0;
    assert_eq!(next.primary, id(2));
}

#[test]
fn a_new_primary_that_nobody_can_connect_to_gives_the_role_back() {
    let view = healthy_view().promote(id(2)).promote(id(1));
    let plan = planned(&cut_off(view, 3_000));
    let next = plan.view_to_record().expect("a promotion").0;
    assert_eq!(next.primary, id(2), "{plan}");
}

#[test]
fn a_primary_that_the_operator_hears_stays_while_another_could_do_no_better() {
    let cases: [(&str, u64, Happens); 6] = [
        ("not for long", 2_900, |_| ()),
        ("the replica is heard", 3_000, |it| {
            it.said(1).peers[1].connected = true;
            it.said(1).peers[1].silent = Micros(0);
        }),
        ("the replica hears it", 3_000, |it| {
            it.link(3, LinkState::Up);
        }),
        ("there is no third node", 3_000, |it| {
            it.nodes.remove("db-3");
        }),
        ("the standby is gone too", 3_000, |it| it.lose(2)),
        (
            "it may go on alone, and a person would have to be asked",
            3_000,
            |it| {
                (it.cluster.may_go_alone, it.cluster.automatic) = (true, false);
            },
        ),
    ];
    for (what, silent_ms, happens) in cases {
        let mut observation = cut_off(healthy_view(), silent_ms);
        happens(&mut observation);
        let plan = planned(&observation);
        assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{what}: {plan}");
    }
}

#[test]
fn a_new_primary_that_nobody_hears_either_goes_on_alone_if_it_may() {
    let mut observation = cut_off(healthy_view().promote(id(2)).promote(id(1)), 3_000);
    observation.cluster.may_go_alone = true;
    let mut memory = Tracker::default();
    memory.observe(&observation, NOW);
    let early = plan(&observation, &mut memory, NOW);
    assert_eq!(early.view_to_record(), None, "{early}");
    let later = NOW.plus(Micros::from_millis(5_000));
    for name in ["db-1", "db-2", "db-3"] {
        let report = observation
            .nodes
            .get_mut(name)
            .and_then(|node| node.report.as_mut());
        report.expect("it reports").at = later;
    }
    memory.observe(&observation, later);
    let plan = plan(&observation, &mut memory, later);
    let next = plan.view_to_record().expect("it goes on").0;
    assert!(next.alone && next.primary == id(1), "{next}");
}

#[test]
fn v11_a_longer_log_that_is_cut_off_is_waited_for_like_one_that_is_away() {
    let mut observation = cut_off(healthy_view().promote(id(1)), 3_000);
    observation.said(1).last.index.0 += 5;
    observation.said(2).log_unconfirmed = true;
    // Not even for an order from before.
    observation.order(standby_api::names::ANNOTATION_SWITCHOVER, "db-2@3");
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Starting, "{plan}");
    assert_eq!(plan.view_to_record(), None, "{plan}");
}
