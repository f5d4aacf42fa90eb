//! The scrub thread, which verifies the log and the state in the background, and hashes the state
//! for a comparison between nodes. It only reports: the operator decides which volume to rebuild.

mod scan;
mod schedule;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use standby_control::v1;
use standby_interface::Interface;
use standby_store::log::{LogFiles, LogReader};
use standby_store::scrub::Scrubbable;
use standby_store::volume::{ScrubFile, ScrubPlace, Volume};

use self::scan::{Pacer, PartScan};
use self::schedule::Schedule;
use crate::limits::{
    SCRUB_HASH_BYTES_PER_S, SCRUB_IDLE_SAVE_MS, SCRUB_POLL_MS, SCRUB_PROPOSAL_MS, SCRUB_SAVE_MS,
};
use crate::replication::{ScrubShared, unix_ms};

/// Publishes the stored findings, and starts the thread.
pub(crate) fn start(
    volume: &Volume,
    log: &LogReader,
    interface: &Arc<impl Interface>,
    shared: &Arc<ScrubShared>,
) -> anyhow::Result<()> {
    // Damage that the start met is in a state that it has since quarantined.
    shared.read_failed.store(false, Ordering::Relaxed);
    let mut scrubber = Scrubber::open(ScrubFile::of(volume), Arc::clone(shared));
    let log = log.clone();
    let dir = volume.log_dir();
    let interface = Arc::clone(interface);
    let log = LogFiles { log, dir };
    let run = move || {
        crate::state::tolerate_damage_on_this_thread();
        loop {
            let mut parts = interface.files();
            parts.insert(0, Box::new(log.clone()));
            if scrubber.step(&parts) {
                scrubber.propose(interface.revision());
            }
            drop(parts);
            scrubber.hash_if_requested(&*interface);
            scrubber.poll();
            if !scrubber.has_work() {
                let timeout = Duration::from_millis(SCRUB_POLL_MS);
                scrubber.shared.await_config(timeout);
            }
        }
    };
    let thread = std::thread::Builder::new().name("scrub".into());
    thread.spawn(run).context("cannot start the scrub thread")?;
    Ok(())
}

fn random() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1
}

/// The thread's state. All times are milliseconds since `started`.
struct Scrubber {
    schedule: Schedule,
    file: ScrubFile,
    shared: Arc<ScrubShared>,
    started: Instant,
    now: u64,
    saved_at: u64,
    /// A failed read has caused a pass. One is enough, because clients may repeat the read.
    followed_failed_read: bool,
    /// Why the last attempt failed, and when to retry.
    failure: Option<(String, u64)>,
    /// The inode of each damaged file when it was last checked, or `None` if it was missing.
    checked_inodes: BTreeMap<String, Option<u64>>,
    /// The proposed revision, and until when it is reported.
    proposal: Option<(i64, u64)>,
    requested_revision: i64,
    attempted_revision: i64,
    hash: Option<v1::KvHash>,
}

impl Scrubber {
    fn open(file: ScrubFile, shared: Arc<ScrubShared>) -> Self {
        let schedule = match file.load() {
            Ok(stored) => Schedule::new(stored, random()),
            Err(error) => {
                tracing::warn!(%error, "cannot read the scrub's results; starting a new pass");
                let mut schedule = Schedule::new(None, 0);
                schedule.distrust();
                schedule
            }
        };
        *shared.report.lock() = schedule.report(false);
        Self {
            schedule,
            file,
            shared,
            started: Instant::now(),
            now: 0,
            saved_at: 0,
            followed_failed_read: false,
            failure: None,
            checked_inodes: BTreeMap::new(),
            proposal: None,
            requested_revision: 0,
            attempted_revision: 0,
            hash: None,
        }
    }

    /// Takes the inputs, saves what is due, and publishes the report.
    fn poll(&mut self) {
        let now = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.schedule.elapse(now - self.now);
        self.now = now;
        if let Some(config) = self.shared.take_config() {
            self.requested_revision = config.hash_revision;
            self.schedule.configure(config);
        }
        if self.shared.read_failed.swap(false, Ordering::Relaxed)
            && self.schedule.stored.findings.is_empty()
            && !std::mem::replace(&mut self.followed_failed_read, true)
        {
            self.schedule.distrust();
        }
        if self.shared.has_new_loss.swap(false, Ordering::Relaxed)
            && self.schedule.stored.findings.is_empty()
        {
            self.schedule.distrust();
        }
        if self.shared.restoring.load(Ordering::Relaxed) {
            (self.hash, self.attempted_revision) = (None, 0);
            self.checked_inodes.clear();
        }
        self.proposal.take_if(|(_, until)| *until <= now);
        self.save_if_due();
        *self.shared.report.lock() = v1::ScrubReport {
            failure: self.failure.clone().unwrap_or_default().0,
            proposed_revision: self.proposal.unwrap_or_default().0,
            hash: self.hash,
            ..self.schedule.report(self.is_paused())
        };
    }

    fn save_if_due(&mut self) {
        // The interval grows with the process's age, so that short runs count toward a pass too.
        let interval = match self.schedule.stored.pass {
            Some(_) => SCRUB_SAVE_MS,
            None => self.saved_at.clamp(SCRUB_SAVE_MS, SCRUB_IDLE_SAVE_MS),
        };
        if std::mem::take(&mut self.schedule.is_dirty) || self.now - self.saved_at >= interval {
            self.saved_at = self.now;
            if let Err(error) = self.file.store(&self.schedule.stored) {
                let error = format!("{:#}", anyhow::Error::new(error));
                tracing::warn!(error, "cannot store the scrub's progress");
            }
        }
    }

    /// Only a routine pass yields to outgoing snapshots, which damage can make repeat forever.
    fn is_paused(&self) -> bool {
        let pass = self.schedule.stored.pass.as_ref();
        self.shared.restoring.load(Ordering::Relaxed)
            || (self.shared.is_sending() && pass.is_some_and(|pass| pass.is_routine))
    }

    fn may_read(&self) -> bool {
        !self.is_paused() && self.failure.as_ref().is_none_or(|(_, at)| *at <= self.now)
    }

    fn has_work(&self) -> bool {
        self.schedule.stored.pass.is_some() && self.may_read()
    }

    /// Reads until nothing is due or it is interrupted. Returns whether a pass ended.
    fn step(&mut self, parts: &[Box<dyn Scrubbable>]) -> bool {
        self.poll();
        if !self.may_read() {
            return false;
        }
        let ended = self
            .recheck_findings(parts)
            .and_then(|()| self.continue_pass(parts));
        self.failure = ended.as_ref().err().map(|error| {
            tracing::warn!(%error, "cannot scrub; will retry");
            (error.to_string(), self.now + SCRUB_SAVE_MS)
        });
        ended.unwrap_or(false)
    }

    /// Checks the findings whose files may have been replaced or removed.
    fn recheck_findings(&mut self, parts: &[Box<dyn Scrubbable>]) -> io::Result<()> {
        let findings = self.schedule.stored.findings.clone();
        let is_damaged = |file: &String| findings.iter().any(|finding| finding.file == *file);
        self.checked_inodes.retain(|file, _| is_damaged(file));
        for finding in findings {
            let path = self.file.data_dir().join(&finding.file);
            let inode = path.metadata().ok().map(|metadata| metadata.ino());
            if self.checked_inodes.get(&finding.file) == Some(&inode) {
                continue;
            }
            let mut scan = PartScan::new(self, finding.place, Some(&finding.file));
            if !scan.run(parts)? {
                break;
            }
            if scan.is_confirmed {
                self.checked_inodes.insert(finding.file, inode);
            } else {
                tracing::info!(
                    file = finding.file,
                    "a damaged file is intact again or no longer used"
                );
                self.schedule.withdraw(&finding.file);
            }
        }
        Ok(())
    }

    fn continue_pass(&mut self, parts: &[Box<dyn Scrubbable>]) -> io::Result<bool> {
        while let Some(pass) = &mut self.schedule.stored.pass {
            if pass.total_bytes == 0 {
                pass.total_bytes = parts.iter().map(|part| part.bytes()).sum();
            }
            let cursor = pass.cursor;
            let bytes = pass.verified_bytes;
            if cursor.part >= parts.len() {
                self.schedule.finish((unix_ms() / 1_000).cast_signed());
                self.shared.counters.passes.inc();
                let damaged_files = self.schedule.stored.findings.len();
                tracing::info!(bytes, damaged_files, "finished a scrub");
                return Ok(true);
            }
            if !PartScan::new(self, cursor, None).run(parts)? {
                self.schedule.is_dirty = true;
                break;
            }
            if let Some(pass) = &mut self.schedule.stored.pass {
                let part = cursor.part + 1;
                pass.cursor = ScrubPlace { part, key: 0 };
            }
        }
        Ok(false)
    }

    fn propose(&mut self, revision: Option<i64>) {
        let revision = revision.filter(|_| self.schedule.stored.findings.is_empty());
        self.proposal = revision.map(|revision| (revision, self.now + SCRUB_PROPOSAL_MS));
    }

    fn hash_if_requested(&mut self, interface: &impl Interface) {
        let revision = self.requested_revision;
        let stored = &self.schedule.stored;
        if revision <= 0 {
            // An idle cluster proposes the same revision after its next pass.
            self.attempted_revision = 0;
            return;
        }
        let is_idle =
            |scrubber: &Self| scrubber.schedule.stored.pass.is_none() && !scrubber.is_paused();
        if revision == self.attempted_revision
            || !is_idle(self)
            || !stored.findings.is_empty()
            || interface.revision() < Some(revision)
        {
            return;
        }
        let rate = stored.bytes_per_second.max(SCRUB_HASH_BYTES_PER_S);
        let mut pacer = Pacer::start();
        let mut continues = true;
        let hashed = interface.hash(revision, &mut |bytes| {
            if pacer.pace(bytes, rate) {
                self.poll();
                continues = is_idle(self);
            }
            continues
        });
        if !continues {
            return;
        }
        self.attempted_revision = revision;
        match hashed {
            Ok(hashed) => {
                self.hash = Some(v1::KvHash {
                    revision,
                    compacted: hashed.compacted,
                    hash: hashed.hash,
                });
            }
            Err(error) => {
                tracing::info!(%error, revision, "cannot hash the state for a comparison");
            }
        }
    }
}

#[cfg(test)]
mod tests;
