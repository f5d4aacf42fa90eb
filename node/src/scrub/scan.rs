//! Runs the scrub of one part of the volume: limits its rate, and records what it reports.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use standby_store::scrub::{Scan, Scrubbable};
use standby_store::volume::{ScrubFinding, ScrubPass, ScrubPlace};

use super::{Scrubber, random};
use crate::limits::{SCRUB_POLL_MS, SCRUB_READ_COST_BYTES};

/// Limits a rate. Lost time is not made up, so a slow disk is never followed by a burst.
pub(super) struct Pacer {
    since: Instant,
    bytes: u64,
}

impl Pacer {
    pub fn start() -> Self {
        Self {
            since: Instant::now(),
            bytes: 0,
        }
    }

    /// Counts `bytes`. Once they add up to a read, sleeps as the rate requires and returns `true`.
    pub fn pace(&mut self, bytes: u64, bytes_per_second: u64) -> bool {
        self.bytes += bytes;
        if self.bytes < SCRUB_READ_COST_BYTES {
            return false;
        }
        let due = Duration::from_micros(self.bytes * 1_000_000 / bytes_per_second.max(1));
        std::thread::sleep(due.saturating_sub(self.since.elapsed()));
        *self = Self::start();
        true
    }
}

/// Continues the pass in one part, or checks one finding again.
pub(super) struct PartScan<'a> {
    scrubber: &'a mut Scrubber,
    from: ScrubPlace,
    /// The file of the finding.
    suspect: Option<&'a str>,
    /// That file is still damaged.
    pub is_confirmed: bool,
    is_interrupted: bool,
    pacer: Pacer,
}

impl<'a> PartScan<'a> {
    pub fn new(scrubber: &'a mut Scrubber, from: ScrubPlace, suspect: Option<&'a str>) -> Self {
        Self {
            scrubber,
            from,
            suspect,
            is_confirmed: false,
            is_interrupted: false,
            pacer: Pacer::start(),
        }
    }

    /// Returns `false` if a pause, a new pass or the replacement of the part interrupted the scan.
    pub fn run(&mut self, parts: &[Box<dyn Scrubbable>]) -> io::Result<bool> {
        let ScrubPlace { part, key } = self.from;
        let keys = key..=self.suspect.map_or(u64::MAX, |_| key);
        match parts.get(part).map(|part| part.scrub(keys, self)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {
                // The next step takes the new files. A discarded state has none yet.
                let timeout = Duration::from_millis(SCRUB_POLL_MS);
                self.scrubber.shared.await_config(timeout);
                Ok(false)
            }
            Some(Err(error)) if !self.is_interrupted => Err(error),
            _ => Ok(!self.is_interrupted),
        }
    }

    /// The pass that this scan belongs to.
    fn pass(&mut self) -> Option<&mut ScrubPass> {
        let pass = self.scrubber.schedule.stored.pass.as_mut();
        pass.filter(|_| self.suspect.is_none())
    }
}

impl Scan for PartScan<'_> {
    fn pace(&mut self, bytes: u64) -> io::Result<()> {
        if let Some(pass) = self.pass() {
            pass.verified_bytes += bytes;
        }
        let scrubber = &mut *self.scrubber;
        scrubber.shared.counters.verified_bytes.inc_by(bytes);
        let rate = scrubber.schedule.stored.bytes_per_second;
        self.pacer.pace(bytes.max(SCRUB_READ_COST_BYTES), rate);
        let pass = |scrubber: &Scrubber| {
            (
                scrubber.schedule.begun,
                scrubber.schedule.stored.pass.is_some(),
            )
        };
        let before = pass(scrubber);
        scrubber.poll();
        self.is_interrupted = scrubber.is_paused() || pass(scrubber) != before;
        if self.is_interrupted {
            return Err(io::Error::other("the scrub was interrupted"));
        }
        Ok(())
    }

    fn discovered(&mut self, bytes: u64) {
        if let Some(pass) = self.pass() {
            pass.total_bytes += bytes;
        }
    }

    fn reached(&mut self, key: u64) {
        if let Some(pass) = self.pass().filter(|pass| pass.cursor.key < key) {
            pass.cursor.key = key;
            self.scrubber.failure = None;
        }
    }

    fn damaged(&mut self, key: u64, path: &Path, problem: &io::Error) {
        // The engine's paths are absolute, even if `--data-dir` is not.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.into());
        let path = &absolute(path);
        let file = path.strip_prefix(absolute(self.scrubber.file.data_dir()));
        let finding = ScrubFinding {
            file: file.unwrap_or(path).display().to_string(),
            problem: problem.to_string(),
            place: ScrubPlace { key, ..self.from },
            is_inherited: false,
        };
        self.is_confirmed |= self.suspect == Some(&finding.file);
        if self.scrubber.schedule.record(finding, random()) {
            tracing::error!(file = %path.display(), %problem, "the scrub found a damaged file");
        }
    }
}
