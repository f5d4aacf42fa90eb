//! The conditions while the API server refuses an object.

use standby_api::StandbyClusterStatus;
use standby_operator_core::model::Observation;
use standby_operator_core::tracker::{Impact, Tracker, Writer};

use super::{conditions, moment, status_of};
use crate::support::{healthy_view, observed};

const QUOTA: &str = "cannot create it: exceeded quota: small";

/// The status `seconds` after the first of repeated refusals.
fn refused(
    observation: &Observation,
    writer: Writer,
    impact: Impact,
    seconds: i64,
) -> StandbyClusterStatus {
    let mut tracker = Tracker::default();
    for at in [0, seconds] {
        let refusals = &mut tracker.refusals;
        refusals.refused(writer, impact, QUOTA.into(), moment(at).now);
    }
    status_of(observation, &mut tracker, None, moment(seconds))
}

#[test]
fn conditions_follow_what_clients_lack() {
    let observation = observed(Some(healthy_view()));
    for (impact, ready, available) in [
        (Impact::Writes, "False ObjectRefused", "False ObjectRefused"),
        (Impact::Clients, "False ObjectRefused", "True AcceptsWrites"),
        (
            Impact::Indirect,
            "True ClusterIsReady",
            "True AcceptsWrites",
        ),
    ] {
        let status = refused(&observation, Writer::Objects, impact, 5);
        let printed = conditions(&status);
        assert_eq!(printed[0], format!("Ready={ready}"));
        assert_eq!(printed[1], format!("Available={available}"));
        assert_eq!(printed[4], "Stalled=True ObjectRefused");
        let mut naming = status
            .conditions
            .iter()
            .filter(|condition| condition.reason == "ObjectRefused");
        assert!(
            naming.all(|condition| condition.message == QUOTA),
            "{status:?}"
        );
    }
}

#[test]
fn refused_pods_are_named_at_once_and_stall_the_cluster_if_it_lasts() {
    let mut observation = observed(None);
    observation.nodes.clear();
    let early = refused(&observation, Writer::Actions, Impact::Indirect, 1);
    assert_eq!(conditions(&early)[0], "Ready=False ObjectRefused");
    assert!(early.conditions[0].message.starts_with(QUOTA));
    assert_eq!(conditions(&early)[4], "Stalled=False Progressing");
    let late = refused(&observation, Writer::Actions, Impact::Indirect, 2);
    assert_eq!(conditions(&late)[4], "Stalled=True ObjectRefused");
}

#[test]
fn the_start_of_a_cluster_ends_the_report_of_a_late_secret() {
    let mut observation = observed(None);
    observation.cluster.start.is_new = true;
    let mut tracker = Tracker::default();
    let (writer, now) = (Writer::UserObjects, moment(0).now);
    (tracker.refusals).refused(writer, Impact::Indirect, "no Secret".into(), now);
    let before = status_of(&observation, &mut tracker, None, moment(5));
    assert_eq!(conditions(&before)[4], "Stalled=True ObjectRefused");
    let started = observed(Some(healthy_view()));
    let after = status_of(&started, &mut tracker, None, moment(6));
    assert_eq!(conditions(&after)[4], "Stalled=False Progressing");
}

#[test]
fn refusal_for_a_group_leaves_the_cluster_alone() {
    let observation = observed(Some(healthy_view()));
    let status = refused(&observation, Writer::Groups, Impact::Indirect, 5);
    assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");
    assert_eq!(conditions(&status)[4], "Stalled=False Progressing");
}
