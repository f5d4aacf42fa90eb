//! Scenarios of replica groups, on a cluster without other faults. The real code must pass each, and
//! an operator with the named bug must violate the named invariant.

use standby_sim::{FaultKind, Interface, Invariant, OperatorMutant, RunOptions, Scenario, run};

/// The runs of each scenario. A seed sets the cluster's size, its groups and their distances.
const RUNS: [(Interface, u64); 4] = [
    (Interface::Etcd, 0),
    (Interface::Etcd, 1),
    (Interface::Etcd, 2),
    (Interface::Zeo, 3),
];

fn options(scenario: Scenario) -> RunOptions {
    RunOptions {
        scenario: Some(scenario),
        groups: true,
        no_storms: true,
        ..RunOptions::default()
    }
}

/// `fault` shows that the scenario was not skipped.
#[track_caller]
fn assert_passes(scenario: Scenario, fault: FaultKind) {
    for (interface, seed) in RUNS {
        let options = RunOptions {
            interface,
            ..options(scenario)
        };
        let report =
            run(seed, options).unwrap_or_else(|failure| panic!("{interface:?}, {failure}"));
        assert!(
            report.faults.contains_key(&fault),
            "seed {seed}: no {fault}"
        );
        assert!(report.feed_entries > 0, "seed {seed}: the feed was idle");
    }
}

#[track_caller]
fn assert_violates(mutant: OperatorMutant, scenario: Scenario, expected: Invariant) {
    let options = RunOptions {
        mutant: Some(mutant.into()),
        ..options(scenario)
    };
    let failure = run(0, options).expect_err("the bug was not detected");
    assert_eq!(failure.invariant, Some(expected), "{failure}");
}

#[test]
fn no_group_member_is_promoted_when_the_home_zone_fails() {
    assert_passes(Scenario::HomeZoneFailure, FaultKind::HomeFailure);
}

#[test]
fn the_next_member_pulls_without_an_operator() {
    assert_passes(Scenario::PullerFailure, FaultKind::PullerCrash);
}

#[test]
fn a_partitioned_group_serves_and_delays_nothing_at_home() {
    assert_passes(Scenario::GroupPartition, FaultKind::GroupPartition);
}

#[test]
fn a_group_keeps_lost_writes_until_its_volumes_are_deleted() {
    let options = RunOptions {
        interface: Interface::Zeo,
        ..options(Scenario::LostWrites)
    };
    // Not every seed has three candidates and a write to lose.
    let diverged = (0..20).any(|seed| {
        let report = run(seed, options).unwrap_or_else(|failure| panic!("{failure}"));
        report
            .faults
            .contains_key(&FaultKind::DivergedVolumeDeleted)
    });
    assert!(diverged, "no group diverged");
}

#[test]
fn detects_a_home_that_waits_for_a_group() {
    let expected = Invariant::HomeHealsWithoutGroups;
    assert_violates(
        OperatorMutant::HomeWaitsForGroups,
        Scenario::GroupPartition,
        expected,
    );
}

#[test]
fn detects_removing_a_partitioned_group_from_its_service() {
    let expected = Invariant::PartitionedGroupServes;
    assert_violates(
        OperatorMutant::SilentMemberIsDead,
        Scenario::GroupPartition,
        expected,
    );
}

#[test]
fn detects_one_copy_per_member_on_the_link() {
    let expected = Invariant::OneMemberPulls;
    assert_violates(
        OperatorMutant::EveryMemberPulls,
        Scenario::PullerFailure,
        expected,
    );
}
