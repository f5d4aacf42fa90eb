//! Decides whether a cluster still writes an archive. An idle archiver writes a tip in each idle period,
//! so an archive that stays as it is for longer has no writer.

use standby_core::lineage::{End, Writer};

use crate::limits::{IDLE_INTERVALS, IDLE_MARGIN_MIN_MS, STORE_CLOCK_SKEW_MS};

/// What an archive shows of its archiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// Where the archive ends.
    pub end: End,
    /// Where it ended when the last archiver to start on it stopped cleanly, if that one has.
    pub closed_at: Option<End>,
    /// When its newest object was written, by the store's clock.
    pub written_ms: u64,
    /// The archiver's interval.
    pub interval_ms: u64,
}

impl Activity {
    /// For how much longer the archive must stay as it is to count as stopped. A wrong clock cannot
    /// make this exceed one idle period and its margin.
    pub fn remaining_ms(&self, now_ms: u64) -> u64 {
        if self.closed_at == Some(self.end) {
            return 0;
        }
        let idle_ms = self.interval_ms.saturating_mul(IDLE_INTERVALS.into());
        let quiet_ms = idle_ms.saturating_add(IDLE_MARGIN_MIN_MS.max(idle_ms / 4));
        let written_ms = self.written_ms.saturating_add(STORE_CLOCK_SKEW_MS);
        let stopped_ms = written_ms.saturating_add(quiet_ms);
        stopped_ms.saturating_sub(now_ms).min(quiet_ms)
    }

    /// What can be said without waiting.
    pub fn writer(&self, now_ms: u64) -> Writer {
        match self.remaining_ms(now_ms) {
            0 => Writer::Stopped,
            _ => Writer::Unknown,
        }
    }
}

#[cfg(test)]
mod tests;
