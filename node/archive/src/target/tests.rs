use super::*;
use crate::catalog::tests::{catalog, log, tip};

fn start(catalog: &Catalog, target: Target) -> Result<u64> {
    plan(catalog, Choice::default(), target).map(|plan| plan.base.id.index.0)
}

#[test]
fn a_restore_starts_from_the_newest_base_before_its_target() {
    let catalog = catalog(&[10, 20, 40], &[(11, 20), (21, 30), (41, 50)]);
    for (target, base) in [
        (Target::Latest, 40),
        (Target::Index(Index(19)), 10),
        (Target::Index(Index(30)), 20),
        (Target::Mark(19), 10),
        (Target::Mark(20), 20),
    ] {
        assert_eq!(start(&catalog, target), Ok(base), "{target:?}");
    }
    let plan = plan(&catalog, Choice::default(), Target::Index(Index(15))).unwrap();
    assert_eq!(plan.logs, [log(11, 20), log(21, 30)]);
}

#[test]
fn a_target_outside_the_archive_is_refused_with_the_ranges() {
    let catalog = catalog(&[10, 40], &[(11, 30), (41, 50)]);
    for target in [
        Target::Index(Index(9)),
        Target::Index(Index(31)),
        Target::Index(Index(51)),
        Target::Mark(9),
    ] {
        let error = start(&catalog, target).unwrap_err();
        assert_eq!(error.reason, TARGET_OUT_OF_RANGE);
        let ranges = "00.100Z to 1970-01-01T00:00:00.300Z (history 0), 1970-01-01T00:00:00.400Z to";
        assert!(error.message.contains(ranges), "{error}");
    }
    let error = start(&Catalog::default(), Target::Latest).unwrap_err();
    assert_eq!(error.reason, ARCHIVE_NOT_FOUND);
}

#[test]
fn an_older_state_is_never_passed_off_as_the_latest() {
    let mut lacks_last = catalog(&[10], &[(11, 20)]);
    lacks_last
        .history_mut(Epoch(0))
        .tips
        .insert(tip(30, 1, 300));
    for catalog in [lacks_last, catalog(&[10], &[(11, 20), (26, 30)])] {
        let error = start(&catalog, Target::Latest).unwrap_err();
        assert!(
            error.message.contains("after index 20 is missing"),
            "{error}"
        );
        assert_eq!(start(&catalog, Target::Index(Index(20))), Ok(10));
    }
    let forked = catalog(&[10], &[]).with(7, &[], &[(9, 12)]);
    let error = start(&forked, Target::Latest).unwrap_err();
    assert!(error.message.contains("history 7 has no"), "{error}");
    let choice = Choice {
        history: Some(Epoch(0)),
        base: None,
    };
    assert!(plan(&forked, choice, Target::Latest).is_ok());
}

#[test]
fn a_verification_compares_two_bases_only_if_the_log_connects_them() {
    let (latest, earlier) = verification(&catalog(&[5, 10, 20], &[(6, 25)])).unwrap();
    let earlier = earlier.unwrap();
    assert_eq!(
        (earlier.base.id.index, earlier.target),
        (Index(10), Target::Index(Index(20)))
    );
    assert_eq!(latest.base.id.index, Index(20));
    assert_eq!(
        verification(&catalog(&[10, 20], &[(11, 19)])).unwrap().1,
        None
    );
}

#[test]
fn the_jump_covers_every_history_and_grows_with_time() {
    let catalog = catalog(&[10], &[(11, 90)]).with(7, &[30], &[]);
    let first = jump(&catalog, 1_000, 1_000);
    assert_eq!((first.highest_mark, first.entries), (30, 90 + JUMP_ENTRIES));
    assert_eq!(jump(&catalog, 1_000, 1_005).entries, first.entries + 500);
    assert_eq!(jump(&catalog, 0, u64::MAX).entries, NewHistory::BEYOND_MAX);
}

#[test]
fn an_older_base_replaces_a_damaged_one_only_if_the_log_connects_them() {
    let connected = catalog(&[10, 20], &[(11, 20)]).without_part(20);
    let apart = catalog(&[10, 20], &[(11, 19)]).without_part(20);
    for target in [Target::Latest, Target::Mark(20)] {
        assert_eq!(start(&connected, target), Ok(10));
        assert!(
            start(&apart, target)
                .unwrap_err()
                .message
                .contains("part is missing")
        );
    }
    assert_eq!(verification(&connected), Err(Error::missing("part")));
}

#[test]
fn a_revision_belongs_to_a_predecessor_only_if_the_cluster_jumped_over_it() {
    let jumped = catalog(&[JUMP_ENTRIES + 100], &[]);
    assert!(precedes(&jumped, 100, true));
    assert!(
        !precedes(&jumped, JUMP_ENTRIES + 99, true),
        "it may have expired"
    );
    let kept = catalog(&[100], &[]);
    assert!(!precedes(&kept, 70, true));
    assert!(precedes(&kept, 70, false) && !precedes(&kept, 100, false));
    let promoted = catalog(&[], &[]).with(7, &[JUMP_ENTRIES + 100], &[]);
    assert!(!precedes(&promoted, 70, true));
}
