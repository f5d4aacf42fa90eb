//! Decides when a pass runs, which requests it answers, and which findings stand. No I/O.
//!
//! The interval counts the node's running time, so the wall clock only dates the results.
//!
//! - A request is a token in `PushView`. A new token restarts the pass, so its answer covers every
//!   file.
//! - A finding is checked again at a start, after a resync, and when its file's inode changes. Damage
//!   can hide later damage, so withdrawing the last finding also withdraws the answers, and starts a
//!   pass.

use standby_control::v1;
use standby_store::volume::{ScrubFinding, ScrubPass, StoredScrub};

use crate::limits::{
    SCRUB_BYTES_PER_S, SCRUB_BYTES_PER_S_MIN, SCRUB_FINDINGS_MAX, SCRUB_HEAD_START_PERCENT_MAX,
    SCRUB_INTERVAL_S, SCRUB_REQUESTS_MAX,
};

pub(super) struct Schedule {
    pub stored: StoredScrub,
    /// Something other than progress has changed since `stored` was saved.
    pub is_dirty: bool,
    /// The number of passes that this run has begun.
    pub begun: u64,
    /// The operator's current requests.
    requests: Vec<String>,
}

impl Schedule {
    /// `random` spreads the first passes of nodes that were created together.
    pub fn new(stored: Option<StoredScrub>, random: u64) -> Self {
        Self {
            stored: stored.unwrap_or_else(|| StoredScrub {
                interval_seconds: SCRUB_INTERVAL_S,
                bytes_per_second: SCRUB_BYTES_PER_S,
                head_start_percent: random % SCRUB_HEAD_START_PERCENT_MAX,
                ..StoredScrub::default()
            }),
            is_dirty: false,
            begun: 0,
            requests: Vec::new(),
        }
    }

    pub fn configure(&mut self, config: v1::ScrubConfig) {
        let stored = &mut self.stored;
        let rate = match config.bytes_per_second {
            0 => SCRUB_BYTES_PER_S,
            rate => rate.max(SCRUB_BYTES_PER_S_MIN),
        };
        let settings = (config.interval_seconds, rate);
        self.is_dirty |= (stored.interval_seconds, stored.bytes_per_second) != settings;
        (stored.interval_seconds, stored.bytes_per_second) = settings;
        if stored.interval_seconds == 0 {
            stored.pass.take_if(|pass| pass.is_routine);
        }
        self.requests = config.requests;
        let running = stored.pass.iter().flat_map(|pass| &pass.requests);
        let known: Vec<_> = running.chain(&stored.answered).collect();
        if self
            .requests
            .iter()
            .any(|request| !known.contains(&request))
        {
            self.begin(false);
        }
    }

    /// Counts running time, and begins a pass if one is due.
    pub fn elapse(&mut self, ms: u64) {
        let stored = &mut self.stored;
        stored.waited_ms = stored.waited_ms.saturating_add(ms);
        let percent = 100_u64.saturating_sub(stored.head_start_percent);
        let due_ms = stored.interval_seconds.saturating_mul(10 * percent);
        if stored.pass.is_none() && stored.interval_seconds > 0 && stored.waited_ms >= due_ms {
            self.begin(true);
        }
    }

    /// Begins a pass, in place of any that is running.
    pub fn begin(&mut self, is_routine: bool) {
        self.stored.pass = Some(ScrubPass {
            requests: self.requests.clone(),
            is_routine,
            ..ScrubPass::default()
        });
        for finding in &mut self.stored.findings {
            finding.is_inherited = true;
        }
        self.begun += 1;
        self.is_dirty = true;
    }

    /// Begins a pass because earlier clean results are in doubt.
    pub fn distrust(&mut self) {
        self.stored.answered.clear();
        self.begin(false);
    }

    /// Records a damaged file, and returns whether it is new. `random` may become the damage's ID.
    pub fn record(&mut self, finding: ScrubFinding, random: u64) -> bool {
        let findings = &mut self.stored.findings;
        if let Some(known) = findings
            .iter_mut()
            .find(|stored| stored.file == finding.file)
        {
            *known = finding;
            return false;
        }
        if findings.is_empty() {
            self.stored.damage_id = format!("{random:016x}");
        }
        if findings.len() < SCRUB_FINDINGS_MAX {
            findings.push(finding);
        } else if let Some(inherited) = findings.iter_mut().find(|stored| stored.is_inherited) {
            *inherited = finding;
        } else {
            return false;
        }
        self.is_dirty = true;
        true
    }

    /// Drops the finding of a file that is intact or gone. It may have hidden other damage, so only
    /// another pass shows that the node is clean.
    pub fn withdraw(&mut self, file: &str) {
        self.stored.findings.retain(|finding| finding.file != file);
        self.is_dirty = true;
        if self.stored.findings.is_empty() {
            self.stored.damage_id.clear();
        }
        if self
            .stored
            .findings
            .iter()
            .all(|finding| finding.is_inherited)
        {
            self.distrust();
        }
    }

    pub fn finish(&mut self, now_unix: i64) {
        let stored = &mut self.stored;
        let requests = stored.pass.take().unwrap_or_default().requests;
        stored
            .answered
            .retain(|request| !requests.contains(request));
        stored.answered.extend(requests);
        let excess = stored.answered.len().saturating_sub(2 * SCRUB_REQUESTS_MAX);
        stored.answered.drain(..excess);
        stored.findings.retain(|finding| !finding.is_inherited);
        (stored.waited_ms, stored.head_start_percent) = (0, 0);
        stored.last_finished_unix = now_unix;
        if stored.findings.is_empty() {
            stored.last_clean_unix = now_unix;
            stored.damage_id.clear();
        }
        self.is_dirty = true;
    }

    pub fn report(&self, paused: bool) -> v1::ScrubReport {
        let stored = &self.stored;
        let findings = stored.findings.iter().map(|finding| v1::ScrubFinding {
            file: finding.file.clone(),
            problem: finding.problem.clone(),
        });
        v1::ScrubReport {
            pass: stored.pass.as_ref().map(|pass| v1::ScrubPass {
                verified_bytes: pass.verified_bytes,
                total_bytes: pass.total_bytes.max(pass.verified_bytes),
                paused,
            }),
            answered: stored.answered.clone(),
            last_finished_unix: stored.last_finished_unix,
            last_clean_unix: stored.last_clean_unix,
            findings: findings.collect(),
            damage_id: stored.damage_id.clone(),
            ..v1::ScrubReport::default()
        }
    }
}

#[cfg(test)]
mod tests;
