use std::ops::{Bound, Range};

use tempfile::TempDir;

use super::*;
use crate::engine::{Batch, Engine, EngineError, FjallEngine, FjallOptions};

const VALUE_BYTES: usize = 2_000;
const SECTOR_BYTES: usize = 512;

fn open(dir: &Path) -> Result<FjallEngine, EngineError> {
    FjallEngine::open(dir, &FjallOptions::with_hot_keys_from(b"l"))
}

fn write(engine: &FjallEngine, numbers: Range<u8>) {
    for number in numbers {
        let mut batch = Batch::default();
        batch.put(vec![b'k', number], vec![7; VALUE_BYTES]);
        batch.put("position", vec![number + 1]);
        engine.write(batch).unwrap();
    }
}

/// The number of batches in the engine, on which both keyspaces must agree.
fn count(dir: &Path) -> usize {
    let engine = open(dir).unwrap();
    let position = usize::from(engine.get(b"position").unwrap().unwrap()[0]);
    let records = engine.range(Bound::Unbounded, Bound::Excluded(b"l"));
    assert_eq!(records.count(), position);
    position
}

/// A closed engine with five batches of equal size, and its mark as of the second.
struct Written {
    dir: TempDir,
    journal: Vec<u8>,
    mark: Vec<u8>,
}

impl Written {
    fn new(sync: fn(&FjallEngine)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The second open trims the preallocated zeros.
        drop(open(dir.path()).unwrap());
        let engine = open(dir.path()).unwrap();
        write(&engine, 0..2);
        sync(&engine);
        let mark = fs::read(dir.path().join("1").join(MARK_FILE)).unwrap();
        write(&engine, 2..5);
        drop(engine);
        let journal = fs::read(dir.path().join("1/0.jnl")).unwrap();
        Self { dir, journal, mark }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("1").join(name)
    }

    fn batch_bytes(&self) -> usize {
        self.journal.len() / 5
    }

    /// Restores the files with a sector of zeros at `offset`, and returns the journal.
    fn lose_sector(&self, offset: usize) -> Vec<u8> {
        let mut journal = self.journal.clone();
        journal[offset..offset + SECTOR_BYTES].fill(0);
        fs::write(self.file("0.jnl"), &journal).unwrap();
        fs::write(self.file(MARK_FILE), &self.mark).unwrap();
        journal
    }

    fn assert_corrupt_and_unchanged(&self, journal: &[u8]) {
        assert!(open(self.dir.path()).unwrap_err().is_corruption());
        assert!(fs::read(self.file("0.jnl")).unwrap() == journal);
    }
}

fn persist(engine: &FjallEngine) {
    engine.persist().unwrap();
}

fn flush(engine: &FjallEngine) {
    engine.flush();
}

/// Offsets in a batch: its tag, its sequence number, between an item's two sizes, and a value.
const PLACES: [usize; 4] = [0, 5, 30, 1_000];

#[test]
fn a_sector_lost_after_the_last_sync_leaves_the_batches_before_it() {
    let written = Written::new(persist);
    for batch in 2..5 {
        for place in PLACES {
            written.lose_sector(batch * written.batch_bytes() + place);
            assert_eq!(count(written.dir.path()), batch, "at {place}");
        }
    }
    write(&open(written.dir.path()).unwrap(), 4..7);
    assert_eq!(count(written.dir.path()), 7);
}

#[test]
fn a_sector_lost_before_the_last_sync_is_corruption() {
    for sync in [persist, flush] {
        let written = Written::new(sync);
        for batch in 0..2 {
            for place in PLACES {
                let journal = written.lose_sector(batch * written.batch_bytes() + place);
                let dir = written.dir.path();
                assert!(!FjallEngine::truncate_unmarked_journal(dir, |_| true).unwrap());
                written.assert_corrupt_and_unchanged(&journal);
            }
        }
    }
}

#[test]
fn what_an_open_has_recovered_counts_as_synced() {
    let mut written = Written::new(persist);
    fs::remove_file(written.file(MARK_FILE)).unwrap();
    let engine = open(written.dir.path()).unwrap();
    written.mark = fs::read(written.file(MARK_FILE)).unwrap();
    drop(engine);
    let journal = written.lose_sector(4 * written.batch_bytes());
    written.assert_corrupt_and_unchanged(&journal);
}

#[test]
fn a_missing_journal_is_corruption() {
    for lost in [&["0.jnl"][..], &["0.jnl", MARK_FILE]] {
        let written = Written::new(persist);
        for name in lost {
            fs::remove_file(written.file(name)).unwrap();
        }
        assert!(open(written.dir.path()).unwrap_err().is_corruption());
        assert_eq!(journals::active(&written.file("")).unwrap(), None);
    }
}

#[test]
fn a_journal_that_was_started_after_the_last_sync_may_be_torn_from_its_start() {
    let written = Written::new(persist);
    let journal = written.lose_sector(2 * written.batch_bytes() + 1_000);
    let (sealed, active) = journal.split_at(2 * written.batch_bytes());
    fs::write(written.file("0.jnl"), sealed).unwrap();
    fs::write(written.file("1.jnl"), active).unwrap();
    assert_eq!(count(written.dir.path()), 2);
}

#[test]
fn a_sync_expects_nothing_of_a_journal_that_was_started_after_the_last_batch() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).unwrap());
    let engine = open(dir.path()).unwrap();
    write(&engine, 0..2);
    fs::write(dir.path().join("1/1.jnl"), [0; SECTOR_BYTES]).unwrap();
    persist(&engine);
    drop(engine);
    assert_eq!(count(dir.path()), 2);
}

#[test]
fn an_unmarked_journal_is_truncated_only_after_the_tables_and_if_the_copy_is_accepted() {
    for (batch, accepted, truncated) in [(1, true, false), (2, false, false), (2, true, true)] {
        let written = Written::new(flush);
        let dir = written.dir.path();
        let journal = written.lose_sector(batch * written.batch_bytes() + 1_000);
        fs::remove_file(written.file(MARK_FILE)).unwrap();
        written.assert_corrupt_and_unchanged(&journal);
        let outcome = FjallEngine::truncate_unmarked_journal(dir, |copy| {
            assert_eq!(count(copy), batch);
            accepted
        });
        assert_eq!(outcome.unwrap(), truncated);
        assert_eq!(fs::read_dir(dir).unwrap().count(), 1, "the copy is left");
        if truncated {
            assert_eq!(count(dir), batch);
        } else {
            written.assert_corrupt_and_unchanged(&journal);
        }
    }
}

#[test]
fn the_mark_of_version_1_is_read_unless_a_byte_has_changed() {
    let fixture = include_bytes!("../../../../tests/fixtures/sync-mark-1");
    let dir = tempfile::tempdir().unwrap();
    let read = |bytes: &[u8]| {
        fs::write(dir.path().join(MARK_FILE), bytes).unwrap();
        Mark::read(dir.path()).unwrap()
    };
    assert_eq!(
        read(fixture),
        Some(Mark {
            journal: 3,
            end: 70_000
        })
    );
    for at in 0..fixture.len() {
        let mut changed = *fixture;
        changed[at] ^= 1;
        assert_eq!((read(&changed), read(&fixture[..at])), (None, None));
    }
}

#[test]
fn a_journal_that_is_deleted_in_use_is_missed_after_a_sync() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path()).unwrap();
    write(&engine, 0..2);
    fs::remove_file(dir.path().join("1/0.jnl")).unwrap();
    engine.persist().unwrap();
    drop(engine);
    assert!(open(dir.path()).unwrap_err().is_corruption());
}
