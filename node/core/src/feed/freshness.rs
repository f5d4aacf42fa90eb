//! Tracks how old a node's data is. Only durations travel between nodes, so no clocks are compared.

use std::collections::VecDeque;

use super::limits::HEARTBEATS_PENDING_MAX;
use crate::ids::{Index, Micros};

/// A moment `before` the instant `at`. It may precede the start of this process's clock.
#[derive(Clone, Copy, Debug)]
struct Moment {
    at: Micros,
    before: Micros,
}

impl Moment {
    fn age(self, now: Micros) -> Micros {
        now.since(self.at).plus(self.before)
    }

    /// Keeps the later of the two moments.
    fn raise(known: &mut Option<Self>, new: Self) {
        let is_later = |known: Self| {
            let now = known.at.max(new.at);
            new.age(now) < known.age(now)
        };
        if known.is_none_or(is_later) {
            *known = Some(new);
        }
    }
}

/// When a node last had contact with a serving primary, and when it last had all of its commits.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    contact: Option<Moment>,
    current: Option<Moment>,
    /// Commit indexes that are not reached yet, ascending, each with the moment it was current.
    pending: VecDeque<(Index, Moment)>,
}

impl Freshness {
    /// Records that a serving primary was reachable `silent` before `at`.
    pub fn record_contact(&mut self, at: Micros, silent: Micros) {
        Moment::raise(&mut self.contact, Moment { at, before: silent });
    }

    /// Records that `commit` covered everything committed `age` before `at`. The node has `own`.
    pub fn record_commit(&mut self, own: Index, commit: Index, at: Micros, age: Micros) {
        self.pending.retain(|(index, _)| *index < commit);
        if self.pending.len() >= HEARTBEATS_PENDING_MAX {
            // Halve the resolution, so that a long catch-up still shows progress.
            let mut keep = false;
            self.pending.retain(|_| {
                keep = !keep;
                keep
            });
        }
        self.pending.push_back((commit, Moment { at, before: age }));
        while let Some((_, moment)) = self.pending.pop_front_if(|(index, _)| *index <= own) {
            Moment::raise(&mut self.current, moment);
        }
    }

    /// Time since a serving primary was reachable.
    pub fn silent(&self, now: Micros) -> Option<Micros> {
        self.contact.map(|moment| moment.age(now))
    }

    /// The age of a log that is committed up to `own`.
    pub fn age(&self, own: Index, now: Micros) -> Option<Micros> {
        let reached = self.pending.iter().take_while(|(index, _)| *index <= own);
        let moments = reached.map(|(_, moment)| *moment).chain(self.current);
        moments.map(|moment| moment.age(now)).min()
    }
}

#[cfg(test)]
mod tests;
