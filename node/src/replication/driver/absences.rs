//! Keeps the log for candidates that disconnected recently. A node with a large state can take longer
//! to restart than the normal retention lasts, and far longer to resync.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use standby_core::replica::{RoleKind, Status};
use standby_core::{Index, Micros};

use super::Driver;
use crate::limits::{ABSENCE_MAX_MS, LOG_RETAIN_BYTES};

/// The primary's situation at one time.
#[derive(Clone, Copy)]
struct Moment {
    time: Micros,
    /// The first retained entry. A new primary does not know how much an absent node has.
    first: Index,
    state_bytes: u64,
}

/// The candidates by name, and when each absent one was first missed.
#[derive(Default)]
pub(super) struct Absences(BTreeMap<String, Option<Moment>>);

impl Moment {
    fn is_recent(self, now: Self) -> bool {
        now.time.since(self.time) < Micros(ABSENCE_MAX_MS * 1_000)
    }
}

impl Absences {
    /// A node stays known after it is no longer `listed`, because a pod that is being replaced has no
    /// address.
    fn update(&mut self, listed: &[&str], is_absent: impl Fn(&str) -> bool, now: Moment) {
        for name in listed {
            self.0.entry((*name).to_owned()).or_default();
        }
        self.0.retain(|name, since| {
            *since = is_absent(name).then(|| since.unwrap_or(now));
            listed.contains(&name.as_str()) || since.is_some_and(|since| since.is_recent(now))
        });
    }

    /// Returns the index after which absent nodes need the log. A node stops counting once a snapshot
    /// is smaller than that log, or some of it had to be released.
    fn needed(&self, now: Moment, log_bytes: u64) -> Option<Index> {
        let counts = |since: &Moment| {
            since.state_bytes > LOG_RETAIN_BYTES
                && since.first == now.first
                && since.is_recent(now)
                && log_bytes < since.state_bytes
        };
        // Index 0 would stand for a resync, whose log has no size limit.
        self.0
            .values()
            .flatten()
            .any(counts)
            .then(|| Index(now.first.0.max(2) - 1))
    }
}

impl<O: Send + 'static> Driver<O> {
    /// The index after which recently disconnected candidates need this node's log.
    pub(super) fn needed_by_absent(&mut self, status: &Status) -> Option<Index> {
        let led = status
            .view
            .as_ref()
            .filter(|_| status.role == RoleKind::Primary);
        let is_absent = |name: &str| {
            let mut connected = status.peers.iter().filter(|peer| peer.session.is_some());
            led.is_some_and(|view| view.primary.name != name)
                && !connected.any(|peer| peer.node.name == name)
        };
        let addresses = self.parts.addresses.borrow();
        let names = addresses.0.iter().map(|peer| peer.name.as_str());
        let listed: Vec<&str> = names.collect();
        let now = Moment {
            time: self.parts.clock.now(),
            first: status.first,
            state_bytes: self.parts.shared.state.disk_bytes.load(Ordering::Relaxed),
        };
        self.absences.update(&listed, is_absent, now);
        self.absences
            .needed(now, self.parts.tail.bytes_after(now.first))
    }
}

#[cfg(test)]
mod tests;
