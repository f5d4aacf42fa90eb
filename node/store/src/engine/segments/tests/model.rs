//! Compares segments with the in-memory engine: with crashes, and after a conversion.

use std::io::Write as _;

use proptest::prelude::*;

use super::*;
use crate::engine::{MemoryEngine, Reclaimed};

/// A change, whose record key is relative to the highest one so far.
#[derive(Clone, Debug)]
enum Change {
    Append {
        skip: u64,
        sub: u32,
        bytes: usize,
    },
    /// Below the newest record, as in a resumed resync.
    Insert {
        back: u64,
        bytes: usize,
    },
    Remove {
        back: u64,
        count: u64,
    },
    Hot {
        name: u8,
        exists: bool,
    },
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<Change>),
    Range(Bound<(u64, usize)>, Bound<(u64, usize)>),
    Checkpoint,
    Collect,
    Reclaim,
    Image,
    Crash,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        8 => (0..3_u64, 0..3_u32, 0..900_usize).prop_map(|(skip, sub, bytes)| Change::Append { skip, sub, bytes }),
        1 => (0..60_u64, 0..900_usize).prop_map(|(back, bytes)| Change::Insert { back, bytes }),
        3 => (0..60_u64, 1..8_u64).prop_map(|(back, count)| Change::Remove { back, count }),
        2 => (b'l'..b'p', any::<bool>()).prop_map(|(name, exists)| Change::Hot { name, exists }),
    ]
}

/// A revision, and the length to which its key is cut or extended.
fn bound() -> impl Strategy<Value = Bound<(u64, usize)>> {
    let key = || (0..80_u64, prop::sample::select(&[0, 1, 9, 13, 13, 14][..]));
    prop_oneof![
        Just(Unbounded),
        key().prop_map(Bound::Included),
        key().prop_map(Bound::Excluded)
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        14 => prop::collection::vec(change(), 1..8).prop_map(Step::Write),
        3 => (bound(), bound()).prop_map(|(from, to)| Step::Range(from, to)),
        3 => Just(Step::Collect),
        4 => prop::sample::select(vec![Step::Checkpoint, Step::Reclaim, Step::Image, Step::Crash]),
    ]
}

/// Turns changes into batches with unique values.
#[derive(Default)]
struct Writer {
    newest: u64,
    serial: u64,
}

impl Writer {
    fn batch(&mut self, changes: &[Change]) -> Batch {
        let mut batch = Batch::default();
        for change in changes {
            self.serial += 1;
            let serial = self.serial;
            let value = |bytes| {
                serial
                    .to_le_bytes()
                    .into_iter()
                    .cycle()
                    .take(bytes)
                    .collect::<Vec<_>>()
            };
            match *change {
                Change::Append { skip, sub, bytes } => {
                    self.newest += skip;
                    batch.put(key(self.newest, sub), value(bytes));
                }
                Change::Insert { back, bytes } => {
                    batch.put(key(self.newest.saturating_sub(back), 0), value(bytes));
                }
                Change::Remove { back, count } => {
                    for main in (self.newest.saturating_sub(back)..).take(count.try_into().unwrap())
                    {
                        (0..2).for_each(|sub| batch.remove(key(main, sub)));
                    }
                }
                Change::Hot { name, exists } => {
                    batch
                        .changes
                        .push((vec![name].into(), exists.then(|| value(8).into())));
                }
            }
        }
        batch.put("position", self.serial.to_string());
        batch
    }
}

/// Loses everything after the last checkpoint, and leaves garbage where it was.
fn crash(dir: &Path, segments: Segments) -> Segments {
    kill(segments);
    for file in files(dir) {
        let mut file = fs::File::options().append(true).open(file).unwrap();
        file.write_all(b"torn").unwrap();
    }
    open(dir).unwrap()
}

fn run(steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    let mut segments = open(dir.path()).unwrap();
    let mut model = MemoryEngine::default();
    let mut writer = Writer::default();
    let mut image = None::<(Snapshot, Vec<Pair>)>;
    let mut durable = model.content();
    let whole = (Unbounded, Unbounded);
    for step in steps {
        match step {
            Step::Write(changes) => {
                let batch = writer.batch(changes);
                model.write(batch.clone()).unwrap();
                segments.write(batch.clone()).unwrap();
                for (key, _) in batch.changes {
                    assert_eq!(segments.get(&key).unwrap(), model.get(&key).unwrap());
                }
            }
            Step::Range(from, to) => {
                let bytes = |(main, length)| [&key(main, 0)[..], &[0]].concat()[..length].to_vec();
                let from = from.map(bytes);
                let to = to.map(bytes);
                let bounds = (
                    from.as_ref().map(Vec::as_slice),
                    to.as_ref().map(Vec::as_slice),
                );
                let found = segments.snapshot(bounds).pairs(bounds, false);
                assert_eq!(collect(found), collect(model.range(bounds.0, bounds.1)));
            }
            Step::Checkpoint => segments.checkpoint().unwrap(),
            Step::Collect => _ = segments.collect_if_due().unwrap(),
            Step::Reclaim => assert_eq!(segments.reclaim().unwrap(), Reclaimed::Done),
            Step::Image => image = Some((segments.image(), all(&segments))),
            Step::Crash => {
                image = None;
                segments = crash(dir.path(), segments);
                model = MemoryEngine::with_content(Arc::clone(&durable));
            }
        }
        // Each batch has its own position, so this detects every checkpoint.
        if segments.store.get(b"position").unwrap() == model.get(b"position").unwrap() {
            durable = model.content();
        }
        let expected = collect(model.range(whole.0, whole.1));
        assert_eq!(all(&segments), expected);
        let records = expected.iter().filter(|(key, _)| key < HOT_KEYS_FROM);
        let bytes: usize = records
            .map(|(_, value)| format::HEADER_BYTES + value.len())
            .sum();
        assert_eq!(segments.retained_bytes(), bytes as u64);
        if let Some((image, expected)) = &image {
            assert_eq!(collect(image.pairs(whole, false)), *expected);
        }
    }
}

const CASES: u32 = if cfg!(feature = "system-tests") {
    24
} else {
    4
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn segments_match_the_model(steps in prop::collection::vec(step(), 20..120)) {
        run(&steps);
    }
}

fn table_options() -> FjallOptions {
    FjallOptions {
        uses_segments: false,
        ..options()
    }
}

/// Writes tables with enough data for several batches of a conversion, and returns their model.
fn write_tables(dir: &Path) -> MemoryEngine {
    let engine = FjallEngine::open(dir, &table_options()).unwrap();
    let model = MemoryEngine::default();
    let mut large = Batch::default();
    (100..160).for_each(|number| large.put(key(number, 0), vec![7; 50_000]));
    for batch in [puts(0..100), large, removals(20..120)] {
        engine.flush();
        model.write(batch.clone()).unwrap();
        engine.write(batch).unwrap();
    }
    model
}

fn assert_equal(engine: &FjallEngine, model: &MemoryEngine) {
    assert!(
        collect(engine.range(Unbounded, Unbounded)) == collect(model.range(Unbounded, Unbounded))
    );
}

#[test]
fn a_conversion_copies_the_live_pairs_and_removes_the_tables() {
    let dir = tempfile::tempdir().unwrap();
    let model = write_tables(dir.path());
    for _ in 0..2 {
        let engine = FjallEngine::open(dir.path(), &options()).unwrap();
        engine.convert().unwrap();
        assert_equal(&engine, &model);
        assert_eq!(engine.retained_bytes(), model.retained_bytes());
        let names = fs::read_dir(dir.path()).unwrap();
        assert!(names.map(|entry| entry.unwrap().file_name()).eq(["2"]));
    }
}

#[test]
fn a_conversion_that_meets_damage_keeps_the_tables_for_a_salvage() {
    let dir = tempfile::tempdir().unwrap();
    write_tables(dir.path());
    // Only the tables have the pairs then, as after fjall has deleted a journal.
    fs::write(dir.path().join("1/0.jnl"), "").unwrap();
    fs::remove_file(dir.path().join("1/synced-0.sealed")).unwrap();
    let table = dir.path().join("1/keyspaces/1/tables/1");
    let mut bytes = fs::read(&table).unwrap();
    bytes[2_500_000] ^= 1;
    fs::write(&table, &bytes).unwrap();
    let engine = FjallEngine::open(dir.path(), &options()).unwrap();
    assert!(engine.convert().unwrap_err().is_corruption());
    drop(engine);
    assert!(fs::read(&table).unwrap() == bytes);
    assert!(!dir.path().join("2").exists());
}

#[test]
fn an_unfinished_resync_into_tables_is_not_continued() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path(), &table_options()).unwrap();
    engine.begin_resync().unwrap();
    engine.write_resync(puts([5, 9])).unwrap();
    // The next start then finds no tables to convert.
    engine.discard_current();
    drop(engine);
    let engine = FjallEngine::open(dir.path(), &options()).unwrap();
    assert_eq!(engine.resync_range(Unbounded, Unbounded).count(), 0);
    assert!(FjallEngine::has_segments(dir.path()));
}
