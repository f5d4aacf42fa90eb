//! Archives writes through a [`Batch`] while clocks are wrong. Write `n` has the indexes `2n - 1`,
//! its clock entry, and `2n`.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures::FutureExt as _;
use proptest::prelude::*;
use standby_core::Epoch;

use super::*;
use crate::catalog::tests::{at, base};
use crate::format::names::TipId;
use crate::format::payload;
use crate::{Batch, Cursor, Stamp};

const HOURS: i64 = 7_200;

fn ms(seconds: i64) -> u64 {
    (1_u64 << 40).saturating_add_signed(1_000 * seconds)
}

#[derive(Default)]
struct Archived {
    catalog: Catalog,
    objects: BTreeMap<LogId, Vec<Entry>>,
    reads: Cell<usize>,
}

impl Archived {
    /// Each write has its second, and the errors of the source's and of the archiver's clock.
    fn new(writes: &[(i64, i64, i64)], per_object: usize) -> Self {
        let mut archived = Self::default();
        archived.add_base(0, 0, 0);
        let history = archived.catalog.history_mut(Epoch(0));
        let mut batch = Batch::new(Cursor {
            history: Epoch(0),
            position: at(0),
        });
        let mut tip = |index, unix_ms| {
            history.tips.insert(TipId {
                index,
                sequence: 1,
                unix_ms,
            })
        };
        for object in writes.chunks(per_object) {
            tip(batch.last().index, ms(object[0].0 + object[0].2) - 200);
            for (second, source, archiver) in object {
                let last = batch.last().index;
                let now_ms = ms(second + archiver);
                batch.heartbeat(last, now_ms - 100, now_ms);
                let clock = Entry::clock(at(last.0 + 1), ms(second + source));
                batch
                    .push(&[clock, Entry::data(at(last.0 + 2), "".into())], now_ms)
                    .unwrap();
            }
            let (id, bytes) = batch.take().unwrap();
            history.logs.insert(id, 1);
            archived
                .objects
                .insert(id, payload::decode_log("", id, bytes.into()).unwrap().1);
        }
        tip(batch.last().index, ms(writes[writes.len() - 1].0 + 10));
        archived
    }

    fn add_base(&mut self, writes: u64, second: i64, source: i64) {
        let mut base = base(0, 2 * writes);
        (base.id.unix_ms, base.manifest.archiver_unix_ms) = (ms(second + source), Some(ms(second)));
        self.catalog
            .history_mut(Epoch(0))
            .bases
            .insert(base.id, base);
    }

    /// The candidates, as numbers of writes.
    fn find(&self, time_ms: u64) -> Vec<u64> {
        self.find_at(time_ms, u64::MAX)
    }

    fn find_at(&self, time_ms: u64, now_ms: u64) -> Vec<u64> {
        let range = self.catalog.ranges()[0];
        let Some(search) = Search::new(&self.catalog, range, time_ms, now_ms) else {
            return Vec::new();
        };
        let found = search.run(async |id| {
            self.reads.set(self.reads.get() + 1);
            Ok(self.objects[&id].clone())
        });
        let (indexes, may_precede) = found.now_or_never().unwrap().unwrap();
        assert!(!may_precede);
        indexes.iter().map(|index| index.0 / 2).collect()
    }
}

#[test]
fn with_right_clocks_a_time_is_found_in_the_objects_around_it() {
    let archived = Archived::new(&(1..=900).map(|n| (n, 0, 0)).collect::<Vec<_>>(), 1);
    for (time_ms, writes) in [
        (ms(0), 0),
        (ms(500) + 99, 499),
        (ms(500) + 100, 500),
        (ms(910), 900),
    ] {
        assert_eq!(archived.find(time_ms), [writes]);
        assert!(archived.reads.take() < 10);
    }
    assert!(archived.find(ms(0) - 1).is_empty() && archived.find(ms(910) + 1).is_empty());
}

#[test]
fn a_tip_just_before_the_first_base_does_not_make_a_time_ambiguous() {
    let archived = Archived::new(&[(0, 0, 0), (10, 0, 0)], 1);
    assert!(archived.find(ms(0) - 1).is_empty());
    assert_eq!(archived.find(archived.catalog.ranges()[0].from_ms), [0]);
}

#[test]
fn a_base_that_lags_behind_the_log_hides_no_earlier_write() {
    // The snapshot ends before the second write's clock entry, or between it and the write.
    for (index, stamp) in [(2, None), (2, Some(10)), (3, Some(19))] {
        let mut archived = Archived::new(&[(10, 0, 0), (19, 0, 0), (30, 0, 0)], 1);
        let mut base = base(0, index);
        base.id.unix_ms = ms(20);
        base.manifest.stamp = stamp.map(|second| Stamp {
            after: at(index / 3 * 2),
            unix_ms: Some(ms(second)),
        });
        archived
            .catalog
            .history_mut(Epoch(0))
            .bases
            .insert(base.id, base);
        assert_eq!(archived.find(ms(20) + 50), [2], "{index}");
    }
}

#[test]
fn a_base_does_not_prove_that_the_log_is_complete_until_its_time() {
    let mut archived = Archived::new(&[(10, 0, 0)], 1);
    archived.add_base(1, 22, 0);
    assert_eq!(archived.find(ms(20)), [1]);
    assert!(archived.find(ms(21)).is_empty());
}

#[test]
fn a_step_of_one_clock_leaves_other_times_restorable() {
    for (source, archiver) in [(HOURS, 0), (-HOURS, 0), (0, HOURS), (0, -HOURS)] {
        let writes = [
            (10, 0, 0),
            (20, 0, 0),
            (30, source, archiver),
            (40, 0, 0),
            (50, 0, 0),
        ];
        let archived = Archived::new(&writes, 1);
        assert_eq!([15, 45].map(|time| archived.find(ms(time))), [[1], [4]]);
        let catalog = &archived.catalog;
        assert_eq!(catalog.goes_back(&catalog.ranges()[0]), archiver != 0);
    }
}

#[test]
fn a_time_that_the_clocks_passed_twice_has_two_candidates() {
    let writes = [(10, 0, 0), (20, HOURS, HOURS), (30, 0, 0), (40, 0, 0)];
    assert_eq!(Archived::new(&writes, 1).find(ms(35)), [1, 3]);
}

#[test]
fn a_correction_that_the_archiver_still_ignores_is_noticed() {
    let ahead = (20..400).map(|second| (second, HOURS, HOURS));
    let corrected = [(410, 0, HOURS), (420, 0, HOURS)];
    let writes = [(10, 0, 0)].into_iter().chain(ahead).chain(corrected);
    let mut archived = Archived::new(&writes.collect::<Vec<_>>(), 1);
    archived.catalog.history_mut(Epoch(0)).tips.pop_last();
    assert_eq!(archived.find_at(ms(415), ms(430)), [1, 382]);
    assert!(archived.reads.take() < 70);
    assert_eq!(archived.find_at(ms(5), ms(430)), [0]);
}

#[test]
fn a_wrong_clock_entry_is_noticed_although_the_entries_ascend() {
    let last_is_ahead = Archived::new(&[(10, 0, 0), (20, HOURS, 0)], 1);
    assert_eq!(last_is_ahead.find(ms(25)), [1, 2]);
    let both_are_ahead = Archived::new(&[(10, HOURS, HOURS), (20, 0, 0)], 1);
    assert_eq!(both_are_ahead.find(ms(15)), [0, 1]);
    let behind_after_a_pause = Archived::new(&[(10, 0, 0), (2 * HOURS, -HOURS, 0)], 1);
    assert_eq!(behind_after_a_pause.find(ms(HOURS + 60)), [1, 2]);
}

#[test]
fn a_base_with_a_wrong_time_is_not_taken_for_the_state_of_that_time() {
    for source in [HOURS, -HOURS] {
        let mut archived = Archived::new(&[(10, 0, 0), (20, 0, 0)], 1);
        archived.add_base(2, 25, source);
        assert_eq!([15, 28].map(|time| archived.find(ms(time))), [[1], [2]]);
        assert!(archived.find(ms(source + 25)).is_empty());
    }
}

proptest! {
    #[test]
    fn the_true_state_is_the_result_or_lies_between_the_candidates(
        count in 1..20_i64,
        (from, length) in (1..20_i64, 1..8_i64),
        step in prop::sample::select(vec![HOURS, -HOURS]),
        (source, archiver) in (0..2_i64, 0..2_i64),
        per_object in 1..5_usize,
    ) {
        let off = |n| if (from..from + length).contains(&n) { step } else { 0 };
        let writes = (1..=count).map(|n| (10 * n, off(n) * source, off(n) * archiver));
        let archived = Archived::new(&writes.collect::<Vec<_>>(), per_object);
        for n in 0..=count {
            let found = archived.find(ms(10 * n + 5));
            let span = found[0]..=found[found.len() - 1];
            prop_assert!(span.contains(&n.cast_unsigned()), "{n}: {found:?}");
        }
    }

    #[test]
    fn a_small_skew_leaves_every_time_to_the_primarys_clock(
        skew in -4..=4_i64,
        per_object in 1..5_usize,
    ) {
        let writes: Vec<_> = (1..=30).map(|n| (n, 0, skew)).collect();
        let archived = Archived::new(&writes, per_object);
        for n in 0..=30 {
            prop_assert_eq!(archived.find(ms(n) + 500), [n.cast_unsigned()]);
        }
    }
}
