//! When revisions were written, so that a rewind can turn a time into a revision.
//!
//! The log's clock entries have the times, but the log is released long before the history is
//! compacted. So each node notes the revisions between two clock entries as a *span*. Spans are merged
//! as they age, which bounds their number. Revisions whose entries the node has not applied, as after a
//! resync, form a span without a beginning.
//!
//! The timeline is not part of the replicated state, and only rewinds depend on it.

use std::time::SystemTime;

use bytes::{Buf as _, BufMut as _};
use crc32c::crc32c;
use standby_core::CLOCK_EVERY_MS;
use standby_diagnosis::endpoint::Dated;

use super::ReadView;
use crate::limits::{TIMELINE_CLOCKS_AGREE_MS, TIMELINE_SPANS_MAX};

/// The start of the encoding, with its version.
const HEADER: &[u8] = b"standby-times 1\n";

/// The revisions after those of the previous span, and the time in which they were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    last: i64,
    /// 0 if unknown.
    from_ms: u64,
    until_ms: u64,
}

/// The spans of a node, in the order of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timeline {
    spans: Vec<Span>,
    /// The time of the clock entry that dates the revisions after the last span.
    clock_ms: Option<u64>,
}

impl ReadView {
    /// The timeline up to the current revision. Revisions without a time count as written before now.
    pub(crate) fn timeline(&self) -> Timeline {
        let (revision, compacted) = (self.current_revision(), self.compacted_revision());
        let mut timeline = self.shared.timeline.lock();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        timeline.close(revision, u64::try_from(now.as_millis()).ok());
        timeline.compact(compacted);
        timeline.clone()
    }

    /// Continues a saved timeline. The state must not have applied an entry since it was opened.
    pub(crate) fn set_timeline(&self, mut timeline: Timeline) {
        timeline.resume_at(self.current_revision());
        *self.shared.timeline.lock() = timeline;
    }
}

impl Timeline {
    /// Takes an entry without a command, which follows `revision`. Only a clock entry has a time.
    pub fn mark(&mut self, revision: i64, unix_ms: Option<u64>) {
        self.close(revision, unix_ms);
        self.clock_ms = unix_ms;
    }

    /// Ends a span at `revision`, which existed at `now_ms`.
    fn close(&mut self, revision: i64, now_ms: Option<u64>) {
        if let Some(span) = self.spans.last_mut().filter(|span| span.last >= revision) {
            if let (0, true, Some(now_ms)) = (span.from_ms, span.last == revision, now_ms) {
                span.until_ms = span.until_ms.min(now_ms);
            }
            return;
        }
        let until_ms = self.clock_ms.map(|ms| ms.saturating_add(CLOCK_EVERY_MS));
        self.spans.extend(until_ms.or(now_ms).map(|until_ms| Span {
            last: revision,
            from_ms: self.clock_ms.unwrap_or(0),
            until_ms,
        }));
        if self.spans.len() > TIMELINE_SPANS_MAX {
            self.thin();
        }
    }

    /// Merges the neighbors that are shortest in proportion to their age.
    fn thin(&mut self) {
        let newest_ms = self.spans.last().map_or(0, |span| span.until_ms);
        let mut precision = TIMELINE_SPANS_MAX as u64;
        while self.spans.len() > TIMELINE_SPANS_MAX / 4 * 3 {
            self.spans.dedup_by(|next, span| {
                let merged = Span {
                    last: next.last,
                    from_ms: span.from_ms.min(next.from_ms),
                    until_ms: span.until_ms.max(next.until_ms),
                };
                let length_ms = merged.until_ms.saturating_sub(merged.from_ms);
                let age_ms = newest_ms.abs_diff(merged.until_ms);
                let is_short = length_ms.saturating_mul(precision) <= age_ms;
                if is_short {
                    *span = merged;
                }
                is_short
            });
            precision /= 2;
        }
    }

    /// Continues from a state at `revision` that did not come from applying the entries so far.
    pub fn resume_at(&mut self, revision: i64) {
        self.spans.retain(|span| span.last <= revision);
        self.clock_ms = None;
    }

    /// Drops the spans that lead only to revisions below `compacted`.
    fn compact(&mut self, compacted: i64) {
        let gone = self.spans.partition_point(|span| span.last < compacted);
        self.spans.drain(..gone.saturating_sub(1));
    }

    /// Finds the last revision that was surely written by `unix_ms`. The last span must be closed.
    pub fn find(&self, unix_ms: u64) -> Dated {
        let is_early = |span: &&Span| span.until_ms <= unix_ms;
        let early = self.spans.iter().take_while(is_early).count();
        let (early, late) = self.spans.split_at(early);
        let Some(revision) = early.last().map(|span| span.last) else {
            return Dated::Unknown;
        };
        if late.first().is_some_and(|span| span.from_ms == 0) {
            return Dated::Unknown;
        }
        let is_far_back = |span: &&Span| {
            span.until_ms <= unix_ms && span.until_ms + TIMELINE_CLOCKS_AGREE_MS < late[0].until_ms
        };
        if let Some(span) = late.iter().rfind(is_far_back) {
            let candidates = [revision, span.last];
            return Dated::Ambiguous { candidates };
        }
        let from_ms = late.iter().map(|span| span.from_ms).filter(|ms| *ms > 0);
        let doubt_ms = from_ms.min().map_or(0, |ms| unix_ms.saturating_sub(ms));
        Dated::Found { revision, doubt_ms }
    }

    /// Encodes the spans, with a checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        for span in &self.spans {
            bytes.put_i64_le(span.last);
            bytes.put_u64_le(span.from_ms);
            bytes.put_u64_le(span.until_ms);
        }
        let checksum = crc32c(&bytes);
        bytes.put_u32_le(checksum);
        bytes
    }

    /// `None` if the bytes are damaged, or of another version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, checksum) = bytes.split_last_chunk()?;
        let mut rest = bytes.strip_prefix(HEADER)?;
        let spans = std::iter::from_fn(|| {
            Some(Span {
                last: rest.try_get_i64_le().ok()?,
                from_ms: rest.try_get_u64_le().ok()?,
                until_ms: rest.try_get_u64_le().ok()?,
            })
        });
        (crc32c(bytes) == u32::from_le_bytes(*checksum)).then(|| Self {
            spans: spans.collect(),
            clock_ms: None,
        })
    }
}

#[cfg(test)]
mod tests;
