//! Scrubs, damage, and the evidence that a repair needs.

use standby_api::names::ANNOTATION_SCRUB;
use standby_api::{OrderOutcome, StandbyClusterStatus};
use standby_operator_core::health::may_read;
use standby_operator_core::model::{KvHash, Observation, ScrubPass, ScrubReport};
use standby_operator_core::tracker::Tracker;

use super::{conditions, moment, status_of};
use crate::support::{
    GroupExt, ObservationExt, damaged, healthy_view, observed, observed_with_group,
};

fn scrub(observation: &mut Observation, serial: u32) -> &mut ScrubReport {
    observation
        .report_of(serial)
        .storage
        .scrub
        .get_or_insert_default()
}

fn fresh_status(observation: &Observation) -> StandbyClusterStatus {
    status_of(observation, &mut Tracker::default(), None, moment(1))
}

fn deletes(observation: &Observation) -> bool {
    let next = fresh_status(observation).next;
    next.iter().any(|step| step.action.starts_with("delete"))
}

fn set_hash(observation: &mut Observation, serial: u32, compacted: i64, hash: u32) {
    scrub(observation, serial).hash = Some(KvHash {
        revision: 9,
        compacted,
        hash,
    });
}

#[test]
fn a_damaged_replica_is_kept_unless_all_evidence_is_there() {
    type Doubt = fn(&mut Observation);
    let mut verified = observed(Some(healthy_view()));
    *scrub(&mut verified, 3) = damaged("b");
    scrub(&mut verified, 1).answered = vec!["repair-b".into()];
    assert!(deletes(&verified) && !may_read(&verified, "db-3"));
    let doubts: [(Doubt, &str, &str); 8] = [
        (
            |observation| scrub(observation, 3).damage_id = "later".into(),
            "Repairing",
            "db-1 is being verified",
        ),
        (
            |observation| scrub(observation, 1).findings = damaged("a").findings,
            "Repairing",
            "db-1 is damaged too",
        ),
        (
            |observation| observation.lose(3),
            "Repairing",
            "does not report",
        ),
        (
            |observation| observation.report_of(1).peers[1].awaited = true,
            "Repairing",
            "pending standby db-3",
        ),
        (
            |observation| observation.report_of(1).storage.scrub = None,
            "RepairBlocked",
            "cannot scrub",
        ),
        (
            |observation| scrub(observation, 1).failure = Some("EMFILE".into()),
            "RepairBlocked",
            "EMFILE",
        ),
        (
            |observation| (1..=2).for_each(|n| observation.report_of(n).has_holes = true),
            "RepairBlocked",
            "without holes",
        ),
        (
            |observation| (1..=2).for_each(|n| set_hash(observation, n, 0, n)),
            "HashMismatch",
            "db-1 has hash 1, db-2 has hash 2",
        ),
    ];
    for (doubt, reason, cause) in doubts {
        let mut observation = verified.clone();
        doubt(&mut observation);
        let condition = fresh_status(&observation).conditions.pop().unwrap();
        assert!(
            condition.reason == reason && condition.message.contains(cause),
            "{cause}: {condition:?}"
        );
        assert!(!deletes(&observation), "{cause}");
    }
}

#[test]
fn a_damaged_member_leaves_its_service_and_waits_for_the_primary_and_its_own_source() {
    for (verified, expected) in [([1, 2], false), ([2, 3], false), ([1, 3], true)] {
        let mut observation = observed_with_group();
        observation.member_report(1).storage.scrub = Some(damaged("a"));
        for serial in verified {
            scrub(&mut observation, serial).answered = vec!["repair-a".into()];
        }
        assert_eq!(deletes(&observation), expected);
        let status = fresh_status(&observation);
        assert_eq!(status.replica_groups[0].ready_instances, 2);
        assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");
    }
}

#[test]
fn a_cluster_whose_standby_is_damaged_is_not_safe() {
    let mut observation = observed(Some(healthy_view()));
    (1..=3).for_each(|serial| *scrub(&mut observation, serial) = damaged("a"));
    let status = fresh_status(&observation);
    let found = conditions(&status);
    assert_eq!(
        found[1..3],
        ["Available=True AcceptsWrites", "Safe=False DataDamaged"]
    );
    assert_eq!(found[5..], ["DataDamaged=True RepairBlocked"]);
    assert_eq!(status.phase.unwrap(), "Damaged data on db-1, db-2, db-3");
    assert!(may_read(&observation, "db-3"));
}

#[test]
fn different_hashes_are_only_reported_and_only_after_the_same_compaction() {
    let mut observation = observed(Some(healthy_view()));
    set_hash(&mut observation, 1, 4, 1);
    set_hash(&mut observation, 2, 5, 2);
    assert_eq!(fresh_status(&observation).conditions.len(), 5);
    set_hash(&mut observation, 3, 5, 3);
    let status = fresh_status(&observation);
    assert_eq!(conditions(&status)[5..], ["DataDamaged=True HashMismatch"]);
    assert_eq!(status.next, []);
}

#[test]
fn a_request_shows_progress_and_keeps_its_findings_across_the_repair_and_new_operators() {
    let mut observation = observed(Some(healthy_view()));
    let mut status = None;
    let mut second = 0;
    let mut outcome = |observation: &Observation| {
        second += 1;
        let next = status_of(
            observation,
            &mut Tracker::default(),
            status.as_ref(),
            moment(second),
        );
        let row = &status.insert(next).orders[0];
        format!("{:?}: {}", row.outcome, row.reason)
    };
    observation.annotate(ANNOTATION_SCRUB, "a");
    scrub(&mut observation, 1).answered = vec!["a".into()];
    scrub(&mut observation, 2).pass = Some(ScrubPass {
        verified_bytes: 5,
        total_bytes: 10,
    });
    *scrub(&mut observation, 3) = damaged("x");
    let found = "found damage on db-3 (tables/7: bad checksum)";
    let expected = format!("Accepted: 50 % verified, waiting for db-2, db-3; {found}");
    assert_eq!(outcome(&observation), expected);

    let node = observation.nodes.remove("db-3").unwrap();
    assert!(outcome(&observation).contains("db-3 (unreachable)"));
    observation.nodes.insert("db-3".into(), node);
    for serial in 1..=3 {
        *scrub(&mut observation, serial) = ScrubReport::default();
        scrub(&mut observation, serial).answered = vec!["a".into(), "b".into()];
    }
    for _ in 0..2 {
        assert_eq!(outcome(&observation), format!("Refused: {found}"));
    }
    observation.annotate(ANNOTATION_SCRUB, "b");
    assert_eq!(outcome(&observation), "Done: 3 of 3 copies are intact");
}

#[test]
fn nodes_of_an_older_release_never_count_as_verified() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(ANNOTATION_SCRUB, "a");
    let row = &fresh_status(&observation).orders[0];
    assert_eq!(row.outcome, OrderOutcome::Refused);
    assert!(
        row.reason
            .starts_with("db-1 runs an image that cannot scrub")
    );
}
