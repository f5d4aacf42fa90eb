use proptest::prelude::*;

use super::*;
use crate::catalog::tests::{add_losses, base, catalog, log, tip};
use crate::target::{self, Choice, Target};

const FIRST: Epoch = Epoch(0);

fn policy(window_ms: u64) -> Policy {
    Policy {
        window_ms,
        delay_ms: 50,
        keep_verified: true,
    }
}

/// Plans with a clock that has never stepped.
fn plan(catalog: &Catalog, policy: Policy, running: Option<BaseId>, unix_ms: u64) -> Vec<Step> {
    super::plan(
        catalog,
        policy,
        running,
        Now {
            unix_ms,
            steady_ms: u64::MAX,
        },
    )
}

fn execute(catalog: &mut Catalog, policy: Policy, now_ms: u64) {
    for step in plan(catalog, policy, None, now_ms) {
        match step {
            Step::Retire(epoch, id) => {
                catalog.history_mut(epoch).bases.remove(&id);
                catalog
                    .history_mut(epoch)
                    .unusable
                    .insert(id, Unusable::Retired(now_ms));
            }
            Step::DeleteBase(epoch, id) => _ = catalog.history_mut(epoch).unusable.remove(&id),
            Step::DeleteLog(epoch, id) => _ = catalog.history_mut(epoch).logs.remove(&id),
            Step::DeleteTip(epoch, id) => _ = catalog.history_mut(epoch).tips.remove(&id),
        }
    }
}

#[test]
fn a_base_and_its_log_are_deleted_only_a_delay_after_it_was_retired() {
    let mut catalog = catalog(&[10, 20, 30], &[(11, 20), (21, 30)]);
    let policy = policy(100);
    let oldest = base(0, 10).id;
    assert_eq!(plan(&catalog, policy, None, 299), []);
    assert_eq!(
        plan(&catalog, policy, None, 300),
        [Step::Retire(FIRST, oldest)]
    );
    execute(&mut catalog, policy, 300);
    assert_eq!(plan(&catalog, policy, None, 349), []);
    let deleted = [
        Step::DeleteBase(FIRST, oldest),
        Step::DeleteLog(FIRST, log(11, 20)),
    ];
    assert_eq!(plan(&catalog, policy, None, 350), deleted);
    execute(&mut catalog, policy, 350);
    assert_eq!(plan(&catalog, policy, None, u64::MAX), [], "two bases stay");
}

#[test]
fn the_last_whole_base_and_its_log_outlive_incomplete_ones() {
    let logs = [(11, 20), (21, 30), (31, 40), (41, 50)];
    let mut catalog = catalog(&[10, 20, 30, 40, 50], &logs);
    add_losses(&mut catalog, &[30, 40, 50]);
    execute(&mut catalog, policy(0), 900);
    execute(&mut catalog, policy(0), 999);
    let kept: Vec<_> = catalog.bases().map(|base| base.id.index.0).collect();
    assert_eq!(kept, [20, 40, 50]);
    let restore = target::plan(&catalog, Choice::default(), Target::Latest).unwrap();
    assert_eq!((restore.base.id.index.0, restore.logs.len()), (20, 3));
    assert!(target::verification(&catalog).is_err());

    // With a gap in the log, only an incomplete one leads to the latest state.
    catalog.history_mut(FIRST).logs.remove(&log(31, 40));
    let restore = target::plan(&catalog, Choice::default(), Target::Latest).unwrap();
    assert_eq!(restore.base.id.index.0, 50);
}

#[test]
fn the_last_verified_base_stays_if_asked_for() {
    let mut catalog = catalog(&[10, 20, 30, 40], &[]);
    let bases = &mut catalog.history_mut(FIRST).bases;
    bases.get_mut(&base(0, 20).id).unwrap().verified_ms = Some(1);
    assert_eq!(plan(&catalog, policy(0), None, 999).len(), 1);
    let policy = Policy {
        keep_verified: false,
        ..policy(0)
    };
    assert_eq!(plan(&catalog, policy, None, 999).len(), 2);
}

#[test]
fn an_unfinished_base_keeps_its_log_and_expires_unless_it_is_running() {
    let mut catalog = catalog(&[], &[(11, 20)]);
    let id = base(0, 10).id;
    assert_eq!(
        plan(&catalog, policy(0), None, 999),
        [],
        "the newest history keeps its log"
    );
    catalog
        .history_mut(FIRST)
        .unusable
        .insert(id, Unusable::Unfinished(100));
    assert_eq!(plan(&catalog, policy(0), None, 149), []);
    assert_eq!(plan(&catalog, policy(0), Some(id), 999), []);
    assert_eq!(
        plan(&catalog, policy(0), None, 999),
        [Step::Retire(FIRST, id)]
    );
}

#[test]
fn an_abandoned_history_stays_for_the_window_and_then_goes_entirely() {
    let mut catalog = catalog(&[10], &[(11, 25)]).with(7, &[30, 40], &[]);
    assert_eq!(plan(&catalog, policy(100), None, 399), []);
    execute(&mut catalog, policy(100), 400);
    execute(&mut catalog, policy(100), 450);
    assert_eq!(catalog.histories[&FIRST], crate::History::default());
}

#[test]
fn no_single_clock_and_no_fresh_step_expires_anything() {
    let mut catalog = catalog(&[10, 20, 30], &[(11, 30)]);
    let stepped = Now {
        unix_ms: 99_000,
        steady_ms: 49,
    };
    assert_eq!(super::plan(&catalog, policy(500), None, stepped), []);
    assert_eq!(
        plan(&catalog, policy(500), None, 400),
        [],
        "the store's is ahead"
    );
    catalog.stored_ms = 400;
    assert_eq!(
        plan(&catalog, policy(500), None, 99_000),
        [],
        "the archiver's is ahead"
    );
    catalog.stored_ms = 99_000;
    assert_eq!(plan(&catalog, policy(500), None, 99_000).len(), 1);
    for base in catalog.history_mut(FIRST).bases.values_mut() {
        base.stored_ms = 98_900;
    }
    assert_eq!(
        plan(&catalog, policy(500), None, 99_000),
        [],
        "the source's was behind"
    );
}

#[test]
fn a_base_from_the_past_expires_no_earlier_one_and_one_from_the_future_stops_nothing() {
    for (unix_ms, window_ms, retired) in [(0, 350, 0), (99_000, 100, 2)] {
        let mut catalog = catalog(&[10, 30, 40], &[]);
        let mut wrong = base(0, 20);
        wrong.id.unix_ms = unix_ms;
        catalog.history_mut(FIRST).bases.insert(wrong.id, wrong);
        assert_eq!(plan(&catalog, policy(window_ms), None, 400).len(), retired);
    }
}

#[test]
fn a_damaged_or_vanished_base_releases_nothing_within_the_window() {
    let vanished = catalog(&[20, 30], &[(11, 20)]);
    let damaged = vanished.clone().without_part(10);
    for (catalog, step) in [
        (vanished, Step::DeleteLog(FIRST, log(11, 20))),
        (damaged, Step::Retire(FIRST, base(0, 10).id)),
    ] {
        assert_eq!(plan(&catalog, policy(200), None, 399), []);
        assert_eq!(plan(&catalog, policy(200), None, 400), [step]);
    }
    let one_intact = catalog(&[10, 20, 30], &[])
        .without_part(20)
        .without_part(30);
    assert_eq!(plan(&one_intact, policy(0), None, 999), []);
}

#[test]
fn the_last_tip_of_each_index_stays_with_the_log() {
    let mut catalog = catalog(&[10, 20], &[(11, 20)]);
    let tips = [
        tip(9, 1, 95),
        tip(10, 2, 999),
        tip(10, 3, 105),
        tip(20, 4, 205),
    ];
    catalog.history_mut(FIRST).tips = tips.into();
    execute(&mut catalog, policy(0), 300);
    assert!(catalog.histories[&FIRST].tips.iter().eq(&tips[2..]));
}

proptest! {
    #[test]
    fn every_time_in_the_window_stays_restorable(
        bases in prop::collection::vec(1..60_u64, 1..6),
        log_entries in 1..9_u64,
        window_ms in 0..700_u64,
    ) {
        let logs = (0..60).map(|n| (n * log_entries + 1, (n + 1) * log_entries));
        let before = catalog(&bases, &logs.collect::<Vec<_>>());
        let mut after = before.clone();
        for now_ms in [600, 650, 700] {
            execute(&mut after, policy(window_ms), now_ms);
        }
        for time in (700 - window_ms..=700).step_by(7) {
            let target = Target::Index(standby_core::Index(time / 10));
            let restore = |catalog| target::plan(catalog, Choice::default(), target).ok();
            prop_assert_eq!(restore(&after), restore(&before));
        }
    }
}
