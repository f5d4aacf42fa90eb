//! Roles leave nodes that report damaged files, unless no undamaged node can take them.

use standby_api::names::ANNOTATION_SWITCHOVER;
use standby_api::reasons::Phase;
use standby_operator_core::model::{Observation, ScrubFinding, ScrubReport};
use standby_operator_core::plan::Outcome;

use super::{next_standbys, planned, request_outcome};
use crate::support::{ObservationExt, healthy_view, id, observed};

fn cluster(standbys: &[u32], damaged: &[u32]) -> Observation {
    let view = healthy_view().with_synchronous(standbys.iter().copied().map(id).collect());
    let mut observation = observed(Some(view));
    observation.cluster.synchronous_standbys = standbys.len();
    for serial in damaged {
        observation.report_of(*serial).storage.scrub = Some(ScrubReport {
            findings: vec![ScrubFinding::default()],
            damage_id: "1".into(),
            ..ScrubReport::default()
        });
    }
    observation
}

#[test]
fn a_damaged_standby_is_replaced_only_by_an_undamaged_node() {
    assert_eq!(next_standbys(&mut cluster(&[2], &[2])), Some(vec![id(3)]));
    assert_eq!(
        next_standbys(&mut cluster(&[2], &[1, 2])),
        Some(vec![id(3)])
    );
    assert_eq!(planned(&cluster(&[2], &[2, 3])).phase, Phase::Healthy);
    assert_eq!(planned(&cluster(&[2], &[1, 2, 3])).phase, Phase::Healthy);
}

#[test]
fn a_damaged_primary_switches_over_except_in_manual_mode() {
    let mut observation = cluster(&[2], &[1]);
    observation.cluster.replace_slow_nodes = false;
    assert_eq!(planned(&observation).phase, Phase::SwitchingOver);
    observation.cluster.automatic = false;
    assert_eq!(planned(&observation).phase, Phase::Healthy);
}

#[test]
fn a_damaged_node_is_promoted_last_but_never_blocks_a_failover() {
    for (standbys, promoted) in [(&[2][..], 2), (&[2, 3], 3)] {
        let mut observation = cluster(standbys, &[2]);
        observation.lose(1);
        observation.node_of(1).pod = None;
        let plan = planned(&observation);
        assert_eq!(
            plan.view_to_record().expect("a view").0.primary,
            id(promoted)
        );
    }
}

#[test]
fn a_damaged_node_replaces_a_failed_standby_if_no_other_can() {
    let mut observation = cluster(&[2], &[3]);
    observation.lose(2);
    observation.report_of(1).peers[0].connected = false;
    assert_eq!(next_standbys(&mut observation), Some(vec![id(3)]));
}

#[test]
fn a_damaged_second_standby_leaves_and_stays_out_while_two_undamaged_copies_remain() {
    assert_eq!(
        next_standbys(&mut cluster(&[2, 3], &[2])),
        Some(vec![id(3)])
    );
    assert_eq!(next_standbys(&mut cluster(&[2, 3], &[2, 3])), None);
    let mut observation = cluster(&[3], &[2]);
    observation.cluster.synchronous_standbys = 2;
    assert_eq!(planned(&observation).phase, Phase::Healthy);
}

#[test]
fn a_switchover_to_a_damaged_node_is_refused() {
    let mut observation = cluster(&[2], &[3]);
    observation.annotate(ANNOTATION_SWITCHOVER, "db-3@3");
    let plan = planned(&observation);
    assert_eq!(
        request_outcome(&plan),
        (Outcome::Refused, "db-3 has damaged files")
    );
}
