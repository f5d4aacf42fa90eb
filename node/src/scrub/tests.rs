use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use standby_core::{Entry, Epoch, Index, Position};
use standby_store::log::{Log, LogOptions, LogWriter};
use standby_store::scrub::Scan;

use super::*;

const SEGMENT_BYTES: u64 = 16 << 10;

/// A volume with four log segments.
struct Fixture {
    scrubber: Scrubber,
    volume: Volume,
    writer: LogWriter,
    log: LogFiles,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path(), "node").unwrap();
        let options = LogOptions {
            segment_bytes: SEGMENT_BYTES,
            preallocate: false,
            ..LogOptions::default()
        };
        let dir = volume.log_dir();
        let (mut writer, log, _) = Log::open(&dir, options).unwrap();
        let entry = |n| Entry::data(Position::new(Epoch(1), Index(n)), vec![7; 6_000].into());
        writer.append(&[1, 2, 3, 4].map(entry)).unwrap();
        Self {
            scrubber: Scrubber::open(ScrubFile::of(&volume), Arc::default()),
            volume,
            writer,
            log: LogFiles { log, dir },
            _dir: root,
        }
    }

    fn restart(&mut self) {
        self.scrubber = Scrubber::open(ScrubFile::of(&self.volume), Arc::default());
    }

    fn segment(&self, at: usize) -> PathBuf {
        let entries = fs::read_dir(&self.log.dir).unwrap();
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some());
        paths.sort();
        paths.remove(at)
    }

    fn damage_first_segment(&self) {
        let mut bytes = fs::read(self.segment(0)).unwrap();
        bytes[9_000] ^= 1;
        fs::write(self.segment(0), bytes).unwrap();
    }

    fn step(&mut self) -> v1::ScrubReport {
        self.step_over(self.log.clone())
    }

    fn step_over(&mut self, part: impl Scrubbable + 'static) -> v1::ScrubReport {
        self.scrubber.step(&[Box::new(part)]);
        self.scrubber.poll();
        self.scrubber.shared.report.lock().clone()
    }

    /// Like [`Fixture::step`], with `event` before the third segment.
    fn step_with(&mut self, event: fn(&ScrubShared)) -> v1::ScrubReport {
        let name = self.segment(2).with_extension("");
        let third = u64::from_str_radix(name.file_name().unwrap().to_str().unwrap(), 16).unwrap();
        let shared = Arc::clone(&self.scrubber.shared);
        self.step_over(Split(self.log.clone(), third, move || event(&shared)))
    }
}

/// A log, a key, and a function to call when a scrub reaches it.
struct Split<F>(LogFiles, u64, F);

impl<F: Fn()> Scrubbable for Split<F> {
    fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    fn scrub(&self, keys: RangeInclusive<u64>, scan: &mut dyn Scan) -> io::Result<()> {
        self.0.scrub(*keys.start()..=self.1 - 1, scan)?;
        self.2();
        self.0.scrub(self.1..=*keys.end(), scan)
    }
}

fn request(shared: &ScrubShared, token: &str) {
    shared.configure(v1::ScrubConfig {
        requests: vec![token.into()],
        ..v1::ScrubConfig::default()
    });
}

#[test]
fn a_resync_pauses_the_pass_and_a_restart_continues_at_the_cursor() {
    let mut fixture = Fixture::new();
    request(&fixture.scrubber.shared, "a");
    let paused = fixture.step_with(|shared| shared.restoring.store(true, Ordering::Relaxed));
    assert!(paused.pass.unwrap().paused);
    assert_eq!(fixture.step(), paused);
    fixture.restart();
    assert_eq!(fixture.step().answered, ["a"]);
    let counters = &fixture.scrubber.shared.counters;
    assert_eq!(counters.verified_bytes.get(), 2 * SEGMENT_BYTES);
}

#[test]
fn a_request_during_a_pass_covers_the_files_behind_the_cursor() {
    let mut fixture = Fixture::new();
    request(&fixture.scrubber.shared, "a");
    assert!(
        fixture
            .step_with(|shared| request(shared, "b"))
            .answered
            .is_empty()
    );
    fixture.damage_first_segment();
    let report = fixture.step();
    assert_eq!(
        (report.answered, report.findings.len()),
        (vec!["b".into()], 1)
    );
}

#[test]
fn a_finding_survives_a_restart_and_ends_with_its_file() {
    let mut fixture = Fixture::new();
    fixture.damage_first_segment();
    request(&fixture.scrubber.shared, "a");
    let damaged = fixture.step();
    assert!(damaged.findings[0].file.starts_with("log/"));
    fixture.restart();
    assert_eq!(*fixture.scrubber.shared.report.lock(), damaged);
    assert_eq!(fixture.step(), damaged);
    fixture.writer.release_excess(Index(3), 0).unwrap();
    let clean = fixture.step();
    assert!(clean.findings.is_empty() && clean.damage_id.is_empty() && clean.last_clean_unix > 0);
}

#[test]
fn a_routine_pass_yields_to_an_outgoing_snapshot_until_a_read_fails() {
    let mut fixture = Fixture::new();
    fixture.damage_first_segment();
    let shared = Arc::clone(&fixture.scrubber.shared);
    let _snapshot = Arc::clone(&shared.sending);
    fixture.scrubber.schedule.elapse(u64::MAX);
    assert!(fixture.step().pass.unwrap().paused);
    shared.read_failed.store(true, Ordering::Relaxed);
    assert_eq!(fixture.step().findings.len(), 1);
}

#[test]
fn a_file_that_cannot_be_opened_is_neither_damaged_nor_clean() {
    let mut fixture = Fixture::new();
    let segment = fixture.segment(1);
    fs::remove_file(&segment).unwrap();
    std::os::unix::fs::symlink(&segment, &segment).unwrap();
    request(&fixture.scrubber.shared, "a");
    let report = fixture.step();
    assert!(report.failure.contains(segment.to_str().unwrap()));
    assert!(report.findings.is_empty() && report.answered.is_empty());
}

#[test]
fn findings_in_a_damaged_scrub_file_are_found_again() {
    let mut fixture = Fixture::new();
    fixture.damage_first_segment();
    fs::write(fixture.volume.path().join("scrub"), "garbage").unwrap();
    fixture.restart();
    assert_eq!(fixture.step().findings.len(), 1);
}

#[test]
fn a_pass_keeps_to_its_rate() {
    let mut fixture = Fixture::new();
    fixture.scrubber.schedule.stored.bytes_per_second = 1 << 20;
    fixture.scrubber.schedule.begin(true);
    let started = Instant::now();
    assert_eq!(fixture.step().pass, None);
    assert!(started.elapsed() >= Duration::from_millis(250));
}
