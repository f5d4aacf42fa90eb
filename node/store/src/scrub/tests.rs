use std::fs;
use std::path::Path;

use standby_core::{Entry, Epoch, Index, Position};

use super::*;
use crate::engine::{Batch, Engine, FjallEngine, FjallOptions};
use crate::log::{Log, LogFiles, LogOptions, LogWriter};
use crate::volume::{ScrubFile, ScrubPlace, Volume};

/// Runs a function after every read, and fails on a finding.
struct Meanwhile<F>(F);

impl<F: FnMut()> Scan for Meanwhile<F> {
    fn pace(&mut self, _: u64) -> io::Result<()> {
        self.0();
        Ok(())
    }

    fn damaged(&mut self, _: u64, file: &Path, problem: &io::Error) {
        panic!("{}: {problem}", file.display());
    }
}

fn damaged_files(files: &dyn Scrubbable) -> Vec<PathBuf> {
    let mut found = Vec::new();
    files.scrub(0..=u64::MAX, &mut found).unwrap();
    found.into_iter().map(|(_, path)| path).collect()
}

/// Checks that a flipped bit at each offset, a truncation and a removal are found.
fn assert_finds_damage(files: &dyn Scrubbable, path: &Path, offsets: &[usize]) {
    assert!(damaged_files(files).is_empty());
    let intact = fs::read(path).unwrap();
    for at in offsets {
        let mut bytes = intact.clone();
        bytes[*at] ^= 1;
        fs::write(path, bytes).unwrap();
        assert_eq!(damaged_files(files), [path], "byte {at}");
    }
    fs::write(path, &intact[..=intact.len() / 2]).unwrap();
    assert_eq!(damaged_files(files), [path]);
    fs::remove_file(path).unwrap();
    assert_eq!(damaged_files(files), [path]);
}

fn first_file(dir: &Path) -> PathBuf {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| !path.ends_with(".synced"))
        .min()
        .unwrap()
}

fn append(log: &mut LogWriter, count: usize) {
    for _ in 0..count {
        let position = Position::new(Epoch(1), log.last().index.next());
        let entry = Entry::data(position, vec![7; 60_000].into());
        log.append(&[entry]).unwrap();
    }
}

/// A log of three segments, each of which takes two reads.
fn log(dir: &Path) -> (LogWriter, LogFiles) {
    let options = LogOptions {
        segment_bytes: 256 << 10,
        preallocate: false,
        ..LogOptions::default()
    };
    let (mut writer, log, _) = Log::open(dir, options).unwrap();
    append(&mut writer, 11);
    let dir = dir.to_owned();
    (writer, LogFiles { log, dir })
}

/// Overwrites some keys, and waits until they are in a table.
fn flush_table(engine: &FjallEngine) {
    let mut batch = Batch::default();
    (0..20).for_each(|key| batch.put(vec![key], vec![key; 10_000]));
    engine.write(batch).unwrap();
    engine.flush();
}

#[test]
fn damage_in_a_log_segment_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let (_writer, files) = log(dir.path());
    let offsets = [8192, 8195, 8200, 8216, 131_072, 248_000];
    assert_finds_damage(&files, &first_file(dir.path()), &offsets);
}

#[test]
fn appending_truncating_and_recycling_cause_no_finding() {
    let dir = tempfile::tempdir().unwrap();
    let (mut writer, files) = log(dir.path());
    writer.truncate_after(Index(6)).unwrap();
    assert!(damaged_files(&files).is_empty());
    let mut scan = Meanwhile(|| {
        writer.release_excess(writer.last().index, 0).unwrap();
        append(&mut writer, 12);
    });
    files.scrub(0..=u64::MAX, &mut scan).unwrap();
    assert!(writer.base().index > Index(6));
}

#[test]
fn damage_in_a_table_is_found_also_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let open = || FjallEngine::open(dir.path(), &FjallOptions::default()).unwrap();
    flush_table(&open());
    let table = first_file(&dir.path().join("1/keyspaces/1/tables"));
    let last = fs::read(&table).unwrap().len() - 1;
    assert_finds_damage(&*open().files().unwrap(), &table, &[0, 150_000, last]);
}

#[test]
fn compactions_and_resyncs_cause_no_finding() {
    let dir = tempfile::tempdir().unwrap();
    let engine = FjallEngine::open(dir.path(), &FjallOptions::default()).unwrap();
    (0..3).for_each(|_| flush_table(&engine));
    let mut reads = 0;
    let mut scan = Meanwhile(|| {
        reads += 1;
        if reads == 1 {
            engine.merge();
        } else if reads == 2 {
            engine.begin_resync().unwrap();
            engine.finish_resync().unwrap();
        }
    });
    let files = engine.files().unwrap();
    let error = files.scrub(0..=u64::MAX, &mut scan).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::Interrupted);
    let files = engine.files().unwrap();
    files.scrub(0..=u64::MAX, &mut scan).unwrap();
    assert!(reads >= 2);
}

#[test]
fn only_a_repeated_io_error_is_damage() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let findings = |errors: &[Errno]| {
        let mut found = Vec::new();
        let mut errors = errors.iter();
        let read =
            |_: &mut ScrubReader<'_>| errors.next().map_or(Ok(()), |kind| Err((*kind).into()));
        let checked = check_file(&mut found, 0, || file.path().into(), read, || Ok(true));
        checked.ok().map(|_| found.len())
    };
    assert_eq!(findings(&[Errno::IO, Errno::IO]), Some(1));
    assert_eq!(findings(&[Errno::IO]), Some(0));
    assert_eq!(findings(&[Errno::MFILE]), None);
    assert_eq!(findings(&[Errno::ACCESS]), None);
}

#[test]
fn the_scrub_file_of_format_1_is_read_and_written_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let file = ScrubFile::of(&Volume::open(dir.path(), "node").unwrap());
    let fixture = include_bytes!("../../tests/fixtures/scrub-1");
    fs::write(dir.path().join("scrub"), fixture).unwrap();
    let stored = file.load().unwrap().unwrap();
    assert_eq!(stored.findings[0].place, ScrubPlace { part: 1, key: 4 });
    file.store(&stored).unwrap();
    assert_eq!(fs::read(dir.path().join("scrub")).unwrap(), fixture);
}
