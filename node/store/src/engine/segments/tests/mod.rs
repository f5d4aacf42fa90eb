mod collection;
mod damage;
mod model;

use std::ops::Bound::{self, Unbounded};
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, io};

use bytes::Bytes;

use super::file::Directory;
use super::*;
use crate::engine::fjall::Store;
use crate::engine::{Batch, Engine, FjallEngine, FjallOptions, Pair, PairIter};

const HOT_KEYS_FROM: &[u8] = b"l";
const SEGMENT_BYTES: u64 = 4_096;

/// A value's summary is its first byte.
fn options() -> FjallOptions {
    FjallOptions {
        uses_segments: true,
        segment_bytes: SEGMENT_BYTES,
        summarize: Some(|value| Vec::from_iter(value.first().copied())),
        ..FjallOptions::with_hot_keys_from(HOT_KEYS_FROM)
    }
}

fn key(main: u64, sub: u32) -> Bytes {
    [&b"k"[..], &main.to_be_bytes(), &sub.to_be_bytes()]
        .concat()
        .into()
}

fn value(number: u64) -> Bytes {
    vec![number.to_le_bytes()[0]; 179].into()
}

/// Puts records of 200 bytes, and the last number as the position.
fn puts(numbers: impl IntoIterator<Item = u64>) -> Batch {
    let mut batch = Batch::default();
    for number in numbers {
        batch.put(key(number, 0), value(number));
        batch.put("position", number.to_string());
    }
    batch
}

fn removals(numbers: impl IntoIterator<Item = u64>) -> Batch {
    Batch {
        changes: numbers
            .into_iter()
            .map(|number| (key(number, 0), None))
            .collect(),
    }
}

/// Opens the database `1` of the engine in `dir`, without its background thread.
fn open(dir: &Path) -> Result<Segments, EngineError> {
    let database = dir.join("1");
    let is_new = !database.exists();
    let store = Arc::new(Store::open(&database, &options())?);
    if is_new {
        Segments::create(&database, &store)?;
    }
    let mut segments = Segments::open(&database, &store, &options())?.unwrap();
    segments.stop();
    Ok(segments)
}

/// Closes it without a checkpoint, as a kill does.
fn kill(segments: Segments) {
    let killed = io_error(io::Error::other("killed"));
    segments.or_poison::<()>(Err(killed)).unwrap_err();
    drop(segments);
}

/// Writes the records below `end`, in segments of 21.
fn fill(segments: &Segments, end: u64) {
    (0..end).for_each(|number| segments.write(puts([number])).unwrap());
}

fn collect(pairs: PairIter<'_>) -> Vec<Pair> {
    pairs.map(Result::unwrap).collect()
}

fn all(segments: &Segments) -> Vec<Pair> {
    let whole = (Unbounded, Unbounded);
    collect(segments.snapshot(whole).pairs(whole, false))
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("1").join(DIRECTORY)).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn files_bytes(dir: &Path) -> u64 {
    files(dir)
        .iter()
        .map(|file| file.metadata().unwrap().len())
        .sum()
}

#[test]
fn a_segment_and_its_listing_have_the_bytes_of_version_1() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    let mut batch = Batch::default();
    for (main, sub, bytes) in [(2, 0, 3), (2, 1, 0), (300, 0, 130)] {
        batch.put(key(main, sub), vec![b'v'; bytes]);
    }
    segments.write(batch).unwrap();
    segments.write(removals([2])).unwrap();
    segments.seal(&mut segments.appender.lock()).unwrap();
    segments.checkpoint().unwrap();
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    let mut lines = vec![hex(&fs::read(&files(dir.path())[0]).unwrap())];
    for (key, value) in collect(segments.store.range((Unbounded, Unbounded))) {
        lines.push(format!("{} {}", hex(&key), hex(&value)));
    }
    let fixture = include_str!("../../../../tests/fixtures/segments-1");
    assert_eq!(lines, fixture.lines().collect::<Vec<_>>());
}

#[test]
fn a_newer_version_is_refused_and_not_taken_for_damage() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    let mut batch = Batch::default();
    batch.put(LIST_KEY, &[2, 0, 0, 0][..]);
    segments.store.write(&batch).unwrap();
    drop(segments);
    let error = open(dir.path()).map(drop).unwrap_err();
    assert!(
        !error.is_corruption() && error.to_string().contains("format 2"),
        "{error}"
    );
}

#[test]
fn a_start_reads_summaries_of_sealed_segments_and_the_index_stays_small() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 30);
    segments.write(removals([0, 5])).unwrap();
    drop(segments);
    // The second segment's summaries must cover the records of both processes.
    let segments = open(dir.path()).unwrap();
    (30..45).for_each(|number| segments.write(puts([number])).unwrap());
    let whole = (Unbounded, Unbounded);
    let summaries = collect(segments.snapshot(whole).pairs(whole, true));
    let expected = (0..45).filter(|number| ![0, 5].contains(number));
    let expected = expected.map(|number| {
        (
            key(number, 0),
            value(number).slice(..if number < 42 { 1 } else { 179 }),
        )
    });
    assert_eq!(summaries[..43], expected.collect::<Vec<_>>());
    assert!(segments.list()[0].index.encoded().len() <= 21 * 4 + 10);
}

#[test]
fn the_background_thread_checkpoints_and_collects() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).unwrap());
    let engine = FjallEngine::open(dir.path(), &options()).unwrap();
    let await_condition = |holds: &dyn Fn() -> bool| {
        let started = Instant::now();
        while !holds() {
            assert!(started.elapsed() < Duration::from_mins(1), "timed out");
            thread::sleep(Duration::from_millis(5));
        }
    };
    engine.write(puts(0..30)).unwrap();
    await_condition(&|| {
        engine
            .durable_position(b"position")
            .is_some_and(|position| position == "29")
    });
    engine.write(removals(1..30)).unwrap();
    assert_eq!(engine.retained_bytes(), 200);
    await_condition(&|| files(dir.path()) == [dir.path().join("1/segments/0000000001.records")]);
    assert_eq!(engine.get(&key(0, 0)).unwrap(), Some(value(0)));
}

#[test]
fn few_files_stay_open() {
    let dir = tempfile::tempdir().unwrap();
    let directory = Directory::new(dir.path().to_owned(), 0, 2);
    let handles = [(); 5].map(|()| {
        let file = directory.create().unwrap();
        file.allow_closing();
        (Arc::downgrade(&file.handle().unwrap()), file)
    });
    let is_open = handles
        .each_ref()
        .map(|(handle, _)| handle.strong_count() > 0);
    assert_eq!(is_open, [false, false, false, true, true]);
    assert!(handles[0].1.handle().is_ok());
}

#[test]
fn only_a_read_of_hot_keys_copies_them_as_they_were() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 2);
    segments.checkpoint().unwrap();
    let expected = all(&segments);
    let image = segments.image();
    segments.write(puts([2])).unwrap();
    segments.checkpoint().unwrap();
    let owners = Arc::strong_count(&segments.store);
    let records = image.pairs((Unbounded, Bound::Excluded(HOT_KEYS_FROM)), false);
    assert_eq!(collect(records), expected[..2]);
    assert_eq!(Arc::strong_count(&segments.store), owners);
    assert_eq!(
        collect(image.pairs((Unbounded, Unbounded), false)),
        expected
    );
    assert_eq!(Arc::strong_count(&segments.store), owners - 1);
}
