use proptest::prelude::*;

use super::*;
use crate::catalog::tests::{base, catalog, log};
use crate::target::{self, Choice, Target};

const FIRST: Epoch = Epoch(0);

fn policy(window_ms: u64) -> Policy {
    Policy {
        window_ms,
        delay_ms: 50,
        keep_verified: true,
    }
}

fn execute(catalog: &mut Catalog, policy: Policy, now_ms: u64) {
    for step in plan(catalog, policy, None, now_ms) {
        match step {
            Step::Retire(epoch, id) => {
                catalog.history_mut(epoch).bases.remove(&id);
                catalog.history_mut(epoch).unusable.insert(id, Some(now_ms));
            }
            Step::DeleteBase(epoch, id) => _ = catalog.history_mut(epoch).unusable.remove(&id),
            Step::DeleteLog(epoch, id) => _ = catalog.history_mut(epoch).logs.remove(&id),
            Step::DeleteTip(epoch) => catalog.history_mut(epoch).tip = None,
        }
    }
}

#[test]
fn a_base_and_its_log_are_deleted_only_a_delay_after_it_was_retired() {
    let mut catalog = catalog(&[10, 20, 30], &[(11, 20), (21, 30)]);
    let (policy, oldest) = (policy(100), base(0, 10).id);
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
    let (mut catalog, id) = (catalog(&[], &[(11, 20)]), base(0, 10).id);
    assert_eq!(
        plan(&catalog, policy(0), None, 999),
        [],
        "the newest history keeps its log"
    );
    catalog.history_mut(FIRST).unusable.insert(id, None);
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
            let restore = |catalog| target::plan(catalog, Choice::default(), Target::Time(time)).ok();
            prop_assert_eq!(restore(&after), restore(&before));
        }
    }
}
