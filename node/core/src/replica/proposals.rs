//! Appends a primary's commands, and the clock entries that date them.

use bytes::Bytes;

use crate::entry::{CLOCK_EVERY_MS, Entry, Position};
use crate::ids::{Index, Micros};

use super::{NotAccepting, Output, Replica};

impl Replica {
    /// Appends commands to a primary's log and returns the index of the first. They commit later,
    /// in order.
    pub fn propose(&mut self, now: Micros, payloads: Vec<Bytes>) -> Result<Index, NotAccepting> {
        self.propose_at(now, None, payloads)
    }

    /// Like [`Replica::propose`], but puts a clock entry with `unix_ms` first if one is due. It
    /// shares the commands' sync.
    pub fn propose_at(
        &mut self,
        now: Micros,
        unix_ms: Option<u64>,
        payloads: Vec<Bytes>,
    ) -> Result<Index, NotAccepting> {
        self.now = self.now.max(now);
        if !self.accepts_proposals() {
            return Err(NotAccepting);
        }
        let mut entries = Vec::with_capacity(payloads.len() + 1);
        if let Some(unix_ms) = unix_ms.filter(|_| self.is_clock_due()) {
            self.last_clock = Some((self.epoch(), self.now));
            entries.push(Entry::clock(self.append_position(), unix_ms));
        }
        let first = self.log.last().index.next();
        for payload in payloads {
            self.latencies.appended(payload.len(), self.now);
            entries.push(Entry::data(self.append_position(), payload));
        }
        self.outbox.appended(&entries);
        self.outputs.push(Output::Append(entries));
        self.extend_limits();
        self.tick();
        Ok(first)
    }

    /// An earlier epoch's clock entry may have been truncated.
    fn is_clock_due(&self) -> bool {
        self.last_clock.is_none_or(|(epoch, at)| {
            epoch != self.epoch() || self.now.since(at) >= Micros::from_millis(CLOCK_EVERY_MS)
        })
    }

    fn append_position(&mut self) -> Position {
        let position = Position::new(self.epoch(), self.log.last().index.next());
        self.log.append(position);
        position
    }
}
