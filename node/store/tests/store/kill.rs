//! Repeatedly sends SIGKILL to a process that writes the log and the engine. Every entry it
//! reported as durable must survive, and the engine must hold a prefix of the applied entries.

use std::io::{BufRead, BufReader, Write};
use std::ops::Bound;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use standby_core::{Entry, Epoch, Index, Position};
use standby_store::engine::{Batch, Engine, FjallEngine, FjallOptions};
use standby_store::log::{Log, LogOptions};
use standby_store::volume::Volume;

use crate::engine::copy_dir;
use crate::support::{block_volumes, open_volume};

const ROUNDS: u64 = 10;
/// Set in the child process: the directory to write to.
const DIR: &str = "STANDBY_TEST_KILL_DIR";
const APPLIED: &[u8] = b"applied";
/// Makes an index as long as the key of a record.
const PADDING: [u8; 5] = [0; 5];
/// Each entry whose index is a multiple of [`MIXED_EVERY`] also sets this hot key.
const MIXED: &[u8] = b"mixed";
const MIXED_EVERY: u64 = 311;

fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 256 * 1024,
        ..LogOptions::default()
    }
}

/// Derives an entry from its index, so that it can be verified without keeping a copy.
fn entry(epoch: u64, index: u64) -> Entry {
    let size = usize::try_from(index * 7919 % 3000).unwrap();
    let payload = Bytes::from(vec![u8::try_from(index % 251).unwrap(); size]);
    Entry::data(Position::new(Epoch(epoch), Index(index)), payload)
}

/// Small enough that the engine flushes constantly.
const MEMTABLE_BYTES: u64 = 16 << 10;

fn open_engine(dir: &Path, uses_segments: bool) -> FjallEngine {
    let options = FjallOptions {
        uses_segments,
        memtable_bytes: MEMTABLE_BYTES,
        segment_bytes: MEMTABLE_BYTES / 4,
        ..FjallOptions::with_hot_keys_from(APPLIED)
    };
    FjallEngine::open(dir, &options).unwrap()
}

fn record_key(index: u64) -> Vec<u8> {
    [&PADDING[..], &index.to_be_bytes()].concat()
}

/// Whether the next entry deletes this one's key. That is often enough for collections.
const fn is_deleted(index: u64) -> bool {
    index % 2 == 1
}

fn applied(engine: &FjallEngine) -> u64 {
    let value = engine.get(APPLIED).unwrap();
    value.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()))
}

fn apply(engine: &FjallEngine, index: u64) {
    let mut batch = Batch::default();
    batch.put(record_key(index), index.to_string().into_bytes());
    batch.put(APPLIED, index.to_be_bytes().to_vec());
    if index.is_multiple_of(MIXED_EVERY) {
        batch.put(MIXED, index.to_string().into_bytes());
    }
    if is_deleted(index - 1) {
        batch.remove(record_key(index - 1));
    }
    engine.write(batch).unwrap();
}

/// Writes forever, and prints the durable index to standard output.
fn write_until_killed(dir: &Path, has_segments: bool) -> ! {
    let volume = Volume::open(dir, "writer").unwrap();
    let (mut log, reader, recovered) = Log::open(&volume.log_dir(), options()).unwrap();
    let engine = Arc::new(open_engine(&volume.engine_dir(), has_segments));
    if has_segments {
        // Some kills land in collections.
        let engine = Arc::clone(&engine);
        std::thread::spawn(move || {
            loop {
                engine.reclaim().unwrap();
                std::thread::sleep(Duration::from_millis(5));
            }
        });
    }
    assert_eq!(recovered.damaged, None);
    let epoch = recovered.last.epoch.0 + 1;
    let mut index = recovered.last.index.0;
    let mut out = std::io::stdout();
    loop {
        let count = index * 31 % 17 + 1;
        let batch: Vec<_> = (index + 1..=index + count)
            .map(|index| entry(epoch, index))
            .collect();
        log.append(&batch).unwrap();
        log.sync().unwrap();
        index += count;
        writeln!(out, "durable {index}").unwrap();
        let from = applied(&engine) + 1;
        let known = reader.read(Index(from), 100_000).unwrap();
        for entry in known {
            apply(&engine, entry.position.index.0);
        }
        if index % 13 == 0 {
            engine.persist().unwrap();
            log.release_excess(Index(applied(&engine)), 0).unwrap();
        }
        if index % 29 == 0 {
            // Append an unacknowledged tail and truncate it.
            log.append(&[entry(epoch, index + 1)]).unwrap();
            log.truncate_after(Index(index)).unwrap();
        }
    }
}

/// Runs `test` as a writer in a child process, and kills it after `reports` reports. Returns the last
/// index that it reported as durable.
fn kill_writer(test: &str, dir: &Path, reports: u64) -> u64 {
    let mut volumes_blocked = Some(block_volumes());
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(DIR, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut durable = 0;
    let mut seen = 0;
    // Keep reading after the kill, to drain the reports already in the pipe.
    for line in lines.map_while(Result::ok) {
        // Any output shows that the child runs its own program.
        drop(volumes_blocked.take());
        let Some((_, number)) = line.split_once("durable ") else {
            continue;
        };
        // The kill may tear the last line.
        durable = number
            .parse()
            .ok()
            .filter(|number| *number >= durable)
            .unwrap_or(durable);
        seen += 1;
        if seen == reports {
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    assert!(seen >= reports, "the writer exited before it was killed");
    durable
}

fn check(dir: &Path, durable: u64, has_segments: bool) {
    let volume = open_volume(dir, "writer", "etcd").unwrap();
    let (_, reader, recovered) = Log::open(&volume.log_dir(), options()).unwrap();
    assert_eq!(recovered.damaged, None);
    let last = recovered.last.index.0;
    assert!(last >= durable, "acknowledged {durable}, found {last}");
    let mut next = recovered.base.index.next();
    while next <= recovered.last.index {
        for found in reader.read(next, 100_000).unwrap() {
            assert_eq!(found, entry(found.position.epoch.0, next.0));
            next = next.next();
        }
    }
    let engine = open_engine(&volume.engine_dir(), has_segments);
    let applied = applied(&engine);
    assert!(
        applied >= recovered.base.index.0,
        "the log was released beyond the engine's checkpoint"
    );
    assert!(
        applied <= last,
        "applied {applied} but the log ends at {last}"
    );
    assert_holds_prefix(&engine, applied);
}

fn assert_holds_prefix(engine: &FjallEngine, applied: u64) {
    let pairs = engine.range(Bound::Unbounded, Bound::Excluded(APPLIED));
    let found: Vec<_> = pairs.map(|pair| pair.unwrap().0).collect();
    let expected: Vec<_> = (1..=applied)
        .filter(|index| *index == applied || !is_deleted(*index))
        .map(record_key)
        .collect();
    assert!(
        found.iter().eq(&expected),
        "the engine does not hold a prefix: {} of {applied}",
        found.len()
    );
    let mixed = Some(applied / MIXED_EVERY * MIXED_EVERY).filter(|index| *index > 0);
    let mixed = mixed.map(|index| Bytes::from(index.to_string()));
    assert_eq!(engine.get(MIXED).unwrap(), mixed, "at {applied}");
}

/// The body of the test with the full name `test`. In the child process, it is the writer.
fn kill_repeatedly(test: &str, has_segments: bool) {
    if let Some(dir) = std::env::var_os(DIR) {
        write_until_killed(Path::new(&dir), has_segments);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut durable = 0;
    for round in 0..ROUNDS {
        let killed = kill_writer(test, dir.path(), 1 + round * 37 % 150);
        assert!(killed >= durable);
        durable = killed;
        check(dir.path(), durable, has_segments);
    }
    assert!(durable > ROUNDS);
    assert_eq!(
        FjallEngine::has_segments(&dir.path().join("engine")),
        has_segments
    );
}

#[test]
fn durable_writes_survive_sigkill() {
    kill_repeatedly("kill::durable_writes_survive_sigkill", false);
}

#[test]
fn durable_writes_survive_sigkill_in_segments() {
    let test = "kill::durable_writes_survive_sigkill_in_segments";
    kill_repeatedly(test, true);
}

/// Kills a conversion of the engine in `dir` once `file` exists, or after its end.
fn kill_conversion(test: &str, dir: &Path, file: &str) {
    let _volumes_blocked = block_volumes();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env(DIR, dir)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let started = Instant::now();
    while !dir.join(file).exists() && child.try_wait().unwrap().is_none() {
        assert!(started.elapsed() < Duration::from_mins(1), "timed out");
        std::thread::yield_now();
    }
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_killed_conversion_leaves_the_tables_or_the_segments_whole() {
    const ENTRIES: u64 = 2_000;
    if let Some(dir) = std::env::var_os(DIR) {
        return open_engine(Path::new(&dir), true).convert().unwrap();
    }
    let test = "kill::a_killed_conversion_leaves_the_tables_or_the_segments_whole";
    let tables = tempfile::tempdir().unwrap();
    let engine = open_engine(tables.path(), false);
    (1..=ENTRIES).for_each(|index| apply(&engine, index));
    drop(engine);
    let mut interrupted = 0;
    for file in [
        "2.filling",
        "2",
        "2/keyspaces/2",
        "2/segments",
        "2/segments/0000000000.records",
        "1.removed",
    ] {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(tables.path(), dir.path());
        kill_conversion(test, dir.path(), file);
        interrupted += u32::from(dir.path().join("2.filling").exists());
        let engine = open_engine(dir.path(), true);
        for _ in 0..2 {
            assert_eq!(applied(&engine), ENTRIES, "{file}");
            assert_holds_prefix(&engine, ENTRIES);
            engine.convert().unwrap();
        }
        assert!(FjallEngine::has_segments(dir.path()));
    }
    assert!(interrupted > 0, "every kill came too late");
}
