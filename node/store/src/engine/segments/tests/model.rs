//! Compares segments with the in-memory engine: alone with crashes, and through conversions and resyncs.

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

/// Tables with enough data for several rounds of a conversion, and their model.
fn tables(dir: &Path) -> (FjallEngine, MemoryEngine, Writer) {
    let options = FjallOptions {
        segment_bytes: 1 << 20,
        ..options()
    };
    let engine = FjallEngine::open(dir, &options).unwrap();
    let model = MemoryEngine::default();
    let mut writer = Writer::default();
    let mut batch = writer.batch(&[]);
    (0..300).for_each(|number| batch.put(key(number, 0), vec![7; 50_000]));
    writer.newest = 300;
    model.write(batch.clone()).unwrap();
    engine.write(batch).unwrap();
    (engine, model, writer)
}

fn assert_equal(engine: &FjallEngine, model: &MemoryEngine) {
    assert!(
        collect(engine.range(Unbounded, Unbounded)) == collect(model.range(Unbounded, Unbounded))
    );
}

#[test]
fn a_conversion_keeps_every_concurrent_change() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model, mut writer) = tables(dir.path());
    let image = engine.image();
    let before = model.snapshot();
    thread::scope(|scope| {
        let conversion = scope.spawn(|| engine.convert().unwrap());
        let mut round = 0_u64;
        while !conversion.is_finished() {
            round += 1;
            let mut batch = writer.batch(&[
                Change::Append {
                    skip: 1,
                    sub: 0,
                    bytes: 9,
                },
                Change::Remove {
                    back: 5,
                    count: round % 2,
                },
                Change::Hot {
                    name: b'l',
                    exists: round.is_multiple_of(2),
                },
            ]);
            if round.is_multiple_of(8) {
                batch.remove(key(round / 8 * 37 % 300, 0));
            }
            model.write(batch.clone()).unwrap();
            engine.write(batch).unwrap();
            thread::sleep(Duration::from_micros(200));
        }
        assert_eq!(conversion.join().unwrap(), Reclaimed::Done);
    });
    assert!(!engine.use_segments() && FjallEngine::has_segments(dir.path()));
    assert_equal(&engine, &model);
    assert!(
        collect(image.range(Unbounded, Unbounded)) == collect(before.range(Unbounded, Unbounded))
    );
    drop(image);
    // The image's thread removes the tables.
    let started = Instant::now();
    while dir.path().join("1").exists() || dir.path().join("1.removed").exists() {
        assert!(started.elapsed() < Duration::from_mins(1), "timed out");
        thread::sleep(Duration::from_millis(1));
    }
    drop(engine);
    assert_equal(&FjallEngine::open(dir.path(), &options()).unwrap(), &model);
}

#[test]
fn a_resync_wins_over_a_conversion_and_continues_in_segments() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, model, _) = tables(dir.path());
    assert!(engine.use_segments());
    thread::scope(|scope| {
        // It is refused, interrupted, or done before the resync.
        let conversion = scope.spawn(|| engine.convert().is_ok());
        while !dir.path().join("2").exists() && !conversion.is_finished() {
            thread::yield_now();
        }
        engine.begin_resync().unwrap();
    });
    engine.write_resync(puts([5, 9])).unwrap();
    assert_eq!(engine.convert().is_err(), engine.use_segments());
    drop(engine);
    let engine = FjallEngine::open(dir.path(), &options()).unwrap();
    assert_equal(&engine, &model);
    let resynced = MemoryEngine::default();
    resynced.write(puts([5, 9])).unwrap();
    for batch in [removals([9]), puts([2, 7])] {
        resynced.write(batch.clone()).unwrap();
        engine.write_resync(batch).unwrap();
    }
    engine.finish_resync().unwrap();
    drop(engine);
    assert!(FjallEngine::has_segments(dir.path()));
    assert_equal(
        &FjallEngine::open(dir.path(), &options()).unwrap(),
        &resynced,
    );
}
