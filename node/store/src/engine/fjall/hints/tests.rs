use std::ops::Bound::{Excluded, Included};
use std::time::Instant;

use lsm_tree::ValueType;
use proptest::prelude::*;

use super::*;
use crate::engine::{Batch, Engine, FjallEngine, FjallOptions, Pair};

const FIXTURE: &[u8] = include_bytes!("../../../../tests/fixtures/hint-1");
const FIXTURE_TABLE: u128 = 0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f;
const SUMMARY_BYTES: usize = 4;
const LARGE_BYTES: usize = 6_000;
const ALL: Bounds<'static> = (Included(b"k"), Excluded(b"s"));

fn summarize(value: &[u8]) -> Vec<u8> {
    value[..SUMMARY_BYTES].to_vec()
}

fn open(dir: &Path) -> FjallEngine {
    open_as(dir, false)
}

fn open_as(dir: &Path, is_only_copy: bool) -> FjallEngine {
    let options = FjallOptions {
        is_only_copy,
        memtable_bytes: 64 << 10,
        position_keys: &[b"s"],
        summarize: Some(summarize),
        ..FjallOptions::with_hot_keys_from(b"s")
    };
    FjallEngine::open(dir, &options).unwrap()
}

/// Puts values of `bytes` that consist of `mark`, or deletes the keys.
fn batch(keys: impl IntoIterator<Item = u8>, mark: u8, bytes: Option<usize>) -> Batch {
    let change = |key| {
        (
            vec![b'k', key].into(),
            bytes.map(|bytes| vec![mark; bytes].into()),
        )
    };
    let mut batch = Batch {
        changes: keys.into_iter().map(change).collect(),
    };
    batch.put(&b"s"[..], vec![mark]);
    batch
}

fn hint_files(engine: &FjallEngine) -> Vec<PathBuf> {
    let store = engine.store();
    let files = &store.hints.as_ref().unwrap().files;
    files
        .names()
        .unwrap()
        .iter()
        .map(|name| files.dir.join(name))
        .collect()
}

/// Waits until exactly the tables of large values have hints, and returns those tables.
fn await_hints(engine: &FjallEngine) -> Vec<PathBuf> {
    let (store, began) = (engine.store(), Instant::now());
    let hints = store.hints.as_ref().unwrap();
    loop {
        let (_, runs) = store.main_contents().unwrap();
        let tables = runs
            .iter()
            .flat_map(|run| run.iter())
            .filter(|it| has_large_entries(it));
        if hints.files.names().unwrap() == tables.clone().map(checksum).map(file_name).collect() {
            return tables.map(|table| table.path.to_path_buf()).collect();
        }
        assert!(
            began.elapsed() < Duration::from_mins(2),
            "the hints do not match the tables"
        );
        hints.thread.as_ref().unwrap().thread().unpark();
        thread::sleep(Duration::from_millis(2));
    }
}

/// Compares both ways of reading, and returns the number of values that were read whole.
fn whole_values(engine: &FjallEngine, (from, to): Bounds<'_>) -> usize {
    let reduce = |(key, value): &Pair| (key.clone(), summarize(value));
    let expected: Vec<_> = engine
        .range(from, to)
        .map(|it| reduce(&it.unwrap()))
        .collect();
    let found: Vec<Pair> = engine.summaries(from, to).map(Result::unwrap).collect();
    assert_eq!(found.iter().map(reduce).collect::<Vec<_>>(), expected);
    found
        .iter()
        .filter(|(_, value)| value.len() > SUMMARY_BYTES)
        .count()
}

/// An engine with one table of 20 large values, which is also returned, and its hint.
fn hinted(dir: &Path) -> (FjallEngine, PathBuf) {
    let engine = open(dir);
    engine.write(batch(0..20, 1, Some(LARGE_BYTES))).unwrap();
    let table = await_hints(&engine).remove(0);
    (engine, table)
}

fn flip_bit(file: &Path) -> io::Result<()> {
    let mut bytes = fs::read(file)?;
    if let Some(byte) = bytes.get_mut(50) {
        *byte ^= 1;
    }
    fs::write(file, bytes)
}

#[test]
fn version_1_is_written_and_read() {
    let entries = [
        InternalValue::new_tombstone("a", 9),
        InternalValue::from_components("a", "headtail", 7, ValueType::Value),
    ];
    let encode = |max| {
        format::encode(
            entries.iter().cloned().map(Ok),
            FIXTURE_TABLE,
            summarize,
            max,
        )
    };
    assert_eq!(encode(100).unwrap().unwrap(), FIXTURE);
    assert_eq!(encode(50).unwrap(), None);
    let read = format::decode(FIXTURE, FIXTURE_TABLE).unwrap();
    let read: Vec<_> = (read.iter())
        .map(|it| {
            (
                &*it.key.user_key,
                it.key.seqno,
                it.is_tombstone(),
                &*it.value,
            )
        })
        .collect();
    assert_eq!(
        read,
        [(&b"a"[..], 9, true, &b""[..]), (b"a", 7, false, b"head")]
    );
}

#[test]
fn a_changed_truncated_foreign_or_newer_hint_is_refused() {
    for at in 0..FIXTURE.len() {
        let mut changed = FIXTURE.to_vec();
        changed[at] ^= 1;
        assert!(format::decode(&changed, FIXTURE_TABLE).is_none());
        assert!(format::decode(&FIXTURE[..at], FIXTURE_TABLE).is_none());
    }
    assert!(format::decode(FIXTURE, FIXTURE_TABLE + 1).is_none());
    let mut newer = FIXTURE[..FIXTURE.len() - 8].to_vec();
    newer[8] = 2;
    newer.extend(xxhash_rust::xxh3::xxh3_64(&newer).to_le_bytes());
    assert!(format::decode(&newer, FIXTURE_TABLE).is_none());
}

#[test]
fn a_damaged_or_missing_hint_is_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = hinted(dir.path());
    let hint = hint_files(&engine).remove(0);
    flip_bit(&hint).unwrap();
    assert_eq!(whole_values(&engine, ALL), 20);
    await_hints(&engine);
    assert_eq!(whole_values(&engine, ALL), 0);
    drop(engine);
    fs::remove_file(hint).unwrap();
    let engine = open(dir.path());
    await_hints(&engine);
    assert_eq!(whole_values(&engine, ALL), 0);
}

#[test]
fn a_start_skips_a_damaged_value_until_a_read_has_found_it() {
    let dir = tempfile::tempdir().unwrap();
    let (_, table) = hinted(dir.path());
    flip_bit(&table).unwrap();
    let engine = open(dir.path());
    assert_eq!(
        engine.summaries(ALL.0, ALL.1).map(Result::unwrap).count(),
        20
    );
    assert!(engine.get(b"k\0").unwrap_err().is_corruption());
    drop(engine);
    let error = open(dir.path())
        .summaries(ALL.0, ALL.1)
        .find_map(Result::err);
    assert!(error.unwrap().is_corruption());
}

#[test]
fn the_only_copy_still_starts_after_damage_was_found() {
    let dir = tempfile::tempdir().unwrap();
    let (_, table) = hinted(dir.path());
    flip_bit(&table).unwrap();
    for _ in 0..3 {
        let engine = open_as(dir.path(), true);
        let listed = engine.summaries(ALL.0, ALL.1).map(Result::unwrap);
        assert_eq!(listed.count(), 20);
        assert!(engine.get(b"k\0").unwrap_err().is_corruption());
        assert!(engine.get(b"k\x13").unwrap().is_some());
    }
}

#[test]
fn a_merge_that_meets_damage_discards_the_hints() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, table) = hinted(dir.path());
    flip_bit(&table).unwrap();
    // A table that spans the damaged one's keys must be merged with it.
    let fails = |_| engine.write(batch(0..20, 2, Some(LARGE_BYTES))).is_err();
    assert!((0..25).any(fails));
    assert_eq!(hint_files(&engine), [] as [PathBuf; 0]);
}

#[test]
fn a_resync_replaces_the_hints() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = hinted(dir.path());
    let old = hint_files(&engine).remove(0);
    engine.begin_resync().unwrap();
    engine
        .write_resync(batch(10..40, 2, Some(LARGE_BYTES)))
        .unwrap();
    engine.finish_resync().unwrap();
    await_hints(&engine);
    assert_eq!(whole_values(&engine, ALL), 0);
    assert!(!old.exists());
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<u8>, Option<usize>),
    Flush,
    Merge,
    Resync(Vec<u8>),
    Reopen,
    DamageHint,
}

fn steps() -> impl Strategy<Value = Step> {
    let keys = || prop::collection::vec(0_u8..30, 1..15);
    let bytes = prop::sample::select(&[None, Some(10), Some(LARGE_BYTES), Some(LARGE_BYTES)][..]);
    prop_oneof![
        10 => (keys(), bytes).prop_map(|(keys, bytes)| Step::Write(keys, bytes)),
        4 => Just(Step::Flush),
        1 => Just(Step::Merge),
        1 => keys().prop_map(Step::Resync),
        1 => Just(Step::Reopen),
        1 => Just(Step::DamageHint),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn hints_and_tables_have_the_same_entries(steps in prop::collection::vec(steps(), 10..30)) {
        let dir = tempfile::tempdir().unwrap();
        let (mut engine, _) = hinted(dir.path());
        for (mark, step) in (2..).zip(steps) {
            match step {
                Step::Write(keys, bytes) => engine.write(batch(keys, mark, bytes)).unwrap(),
                Step::Flush => engine.store().rotate_now().unwrap(),
                Step::Merge => engine.store().keyspaces.main.major_compact().unwrap(),
                Step::Resync(keys) => {
                    engine.begin_resync().unwrap();
                    engine.write_resync(batch(keys, mark, Some(LARGE_BYTES))).unwrap();
                    engine.finish_resync().unwrap();
                }
                Step::Reopen => {
                    drop(engine);
                    engine = open(dir.path());
                }
                Step::DamageHint => {
                    // A merge may remove it meanwhile, and this then leaves an obsolete file.
                    let _ = hint_files(&engine).first().map(|hint| flip_bit(hint));
                    let store = engine.store();
                    store.hints.as_ref().unwrap().files.needs_update.store(true, Ordering::Relaxed);
                }
            }
            whole_values(&engine, (Excluded(b"k\x05"), Included(b"k\x15")));
            await_hints(&engine);
            whole_values(&engine, ALL);
        }
    }
}
