//! Compares the index with a list of every key's changes, at sizes that split and merge nodes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::state::index::keys::PACKED_KEY_BYTES_MAX;

/// Keys with and without common prefixes, with trailing zeros, and too long to be packed.
fn key(number: u16) -> Vec<u8> {
    let group = number % 5;
    let rest = number / 5;
    match group {
        0 => rest.to_be_bytes().to_vec(),
        1 => format!("/registry/pods/{}/default/{rest}", rest % 7).into_bytes(),
        2 => [
            &(rest / 9).to_be_bytes()[..],
            &vec![0; usize::from(rest % 9) + 1],
        ]
        .concat(),
        3 => format!(
            "/registry/{}{rest}",
            "x".repeat(PACKED_KEY_BYTES_MAX - 14 + usize::from(rest % 4))
        )
        .into_bytes(),
        _ => [&rest.to_be_bytes()[..], &[0xff; 300]].concat(),
    }
}

#[derive(Clone, Debug)]
enum Op {
    /// Puts this many keys in one revision, from this one on and with this stride.
    Put(u16, u16, u16),
    Delete(u16, u16, u16),
    /// Deletes all but every nth key between two keys.
    Thin(u16, u16, usize),
    /// Compacts this many revisions back, sweeping in steps of this many keys and versions.
    Compact(i64, usize, usize),
}

/// Operations on `keys` different keys, of which one revision changes up to `run`.
fn ops(keys: u16, run: u16, len: usize) -> impl Strategy<Value = Vec<Op>> {
    let step = || 1..usize::from(run) + 8;
    let op = prop_oneof![
        6 => (1..=run, 0..keys, 0..6_u16).prop_map(|(count, first, stride)| Op::Put(count, first, stride)),
        3 => (1..=run, 0..keys, 0..6_u16).prop_map(|(count, first, stride)| Op::Delete(count, first, stride)),
        1 => (0..keys, 0..keys, 2..400_usize).prop_map(|(from, to, nth)| Op::Thin(from, to, nth)),
        2 => (0..6_i64, step(), step()).prop_map(|(back, keys, revs)| Op::Compact(back, keys, revs)),
    ];
    prop::collection::vec(op, 0..len)
}

#[derive(Default)]
struct Run {
    index: KeyIndex,
    /// Every change of each key. A deletion has version 0.
    model: BTreeMap<Vec<u8>, Vec<Located>>,
    dropped: BTreeSet<Rev>,
    revision: i64,
    compacted: i64,
}

fn version_at(changes: &[Located], revision: i64) -> Option<Located> {
    let last = changes
        .iter()
        .rfind(|change| change.modified.main <= revision);
    last.copied().filter(|change| change.version > 0)
}

impl Run {
    fn write(&mut self, keys: impl IntoIterator<Item = Vec<u8>>, is_put: bool) {
        self.revision += 1;
        for (sub, key) in (0..).zip(keys) {
            let modified = rev(self.revision, sub);
            let changes = self.model.entry(key.clone()).or_default();
            let (created, version) = match (is_put, version_at(changes, self.revision)) {
                (true, Some(old)) => (old.created, old.version + 1),
                (true, None) => (self.revision, 1),
                (false, Some(_)) => (0, 0),
                (false, None) => continue,
            };
            let new = Located {
                modified,
                created,
                version,
            };
            if is_put {
                let previous = version_at(changes, self.revision - 1);
                assert_eq!(self.index.put(&key, modified), (previous, new));
            } else {
                self.index.delete(&key, modified);
            }
            changes.push(new);
        }
    }

    fn step(&mut self, op: &Op) {
        // A stride of 0 changes one key several times in a revision.
        let keys = |count: u16, first: u16, stride: u16| {
            let count = if stride == 0 { count.min(2) } else { count };
            (0..count).map(move |n| key(first + n * stride))
        };
        match *op {
            Op::Put(count, first, stride) => self.write(keys(count, first, stride), true),
            Op::Delete(count, first, stride) => self.write(keys(count, first, stride), false),
            Op::Thin(one, other, nth) => {
                let between = key(one).min(key(other))..key(one).max(key(other));
                let keys = self.model.range(between).map(|(key, _)| key.clone());
                let keys = keys.enumerate().filter(|(at, _)| at % nth != 0);
                let keys: Vec<_> = keys.map(|(_, key)| key).collect();
                self.write(keys, false);
            }
            Op::Compact(back, keys, revs) => {
                self.compacted = self.compacted.max(self.revision - back);
                let mut swept = Swept::UpTo(None);
                while let Swept::UpTo(cursor) = swept {
                    let mut dropped = Vec::new();
                    swept = (self.index).sweep(
                        self.compacted,
                        cursor,
                        bounds(keys, revs),
                        &mut dropped,
                        |_, _, _| {},
                    );
                    assert!(dropped.len() <= revs);
                    assert!(dropped.into_iter().all(|rev| self.dropped.insert(rev)));
                }
                self.index.root.check();
            }
        }
    }

    /// The index that a restart builds from the records that were not dropped.
    fn rebuilt(&self) -> KeyIndex {
        let mut records = Vec::new();
        for (key, changes) in &self.model {
            let kept = changes
                .iter()
                .filter(|change| !self.dropped.contains(&change.modified));
            records.extend(
                kept.map(|change| (&key[..], change.modified, change.created, change.version)),
            );
        }
        records.sort_by_key(|record| record.1);
        loaded(records)
    }

    fn assert_like_model(&self, index: &KeyIndex, revision: i64) {
        let mut expected = Vec::new();
        let mut next_change = i64::MAX;
        for (key, changes) in &self.model {
            let version = version_at(changes, revision);
            assert_eq!(index.get(key, revision), version, "{key:?} at {revision}");
            expected.extend(version.map(|version| (&key[..], version)));
            let later = changes
                .iter()
                .find(|change| change.modified.main > revision);
            next_change = later.map_or(next_change, |change| next_change.min(change.modified.main));
        }
        let first = index.first_change(every_key(), revision + 1);
        assert_eq!(first.unwrap_or(i64::MAX), next_change);
        let all = self.model.values().flatten().map(|change| change.modified);
        let mut later: Vec<_> = all.filter(|rev| rev.main > revision).collect();
        later.sort_unstable();
        for max in [2 * self.model.len() + 2, usize::MAX] {
            let overlapping = [every_key(), every_key()].into_iter();
            let found = KeyIndex::changes(|| Some(index), overlapping, revision + 1, i64::MAX, max);
            let Some((revs, to)) = found else {
                assert!(2 * later.len() > max, "few changes are always found");
                continue;
            };
            assert!(to > revision);
            assert_eq!(revs, later[..later.partition_point(|rev| rev.main <= to)]);
        }
        let (keys, versions): (Vec<_>, Vec<_>) = expected.into_iter().unzip();
        assert_eq!(index.keys(every_key(), revision, usize::MAX).0, keys);
        assert_eq!(index.find_all(every_key(), revision), versions);
        // Ascending starts are counted like the pages of a listing.
        let bounds = || self.model.keys().step_by(self.model.len() / 5 + 1);
        let below = |bound: &[u8]| keys.partition_point(|key| *key < bound);
        for from in bounds() {
            let ends = bounds().map(|to| (&to[..], below(to)));
            for (to, end) in ends.chain([(&b"\0"[..], keys.len())]) {
                let count = index.count(KeyRange::new(from, to), revision);
                assert_eq!(count, end.saturating_sub(below(from)) as u64);
            }
        }
    }

    fn check(ops: &[Op]) -> usize {
        let mut run = Self::default();
        for op in ops {
            run.step(op);
        }
        let rebuilt = run.rebuilt();
        assert_eq!(rebuilt.footprint(), run.index.footprint());
        for revision in run.compacted..=run.revision {
            run.assert_like_model(&run.index, revision);
        }
        run.assert_like_model(&rebuilt, run.compacted);
        run.assert_like_model(&rebuilt, run.revision);
        rebuilt.root.check();
        run.index.root.check()
    }
}

proptest! {
    #[test]
    fn few_keys_with_long_histories_match_the_model(ops in ops(12, 3, 120)) {
        Run::check(&ops);
    }
}

const CASES: u32 = if cfg!(feature = "system-tests") {
    12
} else {
    2
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn many_keys_match_the_model(ops in ops(8_000, 2_000, 30)) {
        Run::check(&ops);
    }
}

#[test]
fn tree_shrinks_as_keys_are_removed() {
    let mut ops = vec![Op::Put(9_000, 0, 1)];
    assert_eq!(Run::check(&ops), 3);
    // From the smallest key to the greatest.
    let thin = |nth| {
        [
            Op::Thin(0, 4_998, nth),
            Op::Put(1, 0, 1),
            Op::Compact(0, 700, 900),
        ]
    };
    ops.extend(thin(20));
    assert_eq!(Run::check(&ops), 2);
    ops.extend(thin(300));
    assert_eq!(Run::check(&ops), 1);
}
