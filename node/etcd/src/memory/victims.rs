//! Decides which connections give memory back when the node is under pressure.
//!
//! The steps go from the harmless to the harmful, and each takes the largest holders first. A connection
//! that is leaving counts as freed. Waiting for the measurement to fall would take far too many, because
//! the allocator keeps most of their pages for the next clients.

use standby_interface::Limit;
use std::cmp::Reverse;

use super::charged::MEMORY_CONNECTION_BYTES;
use super::pressure::{Pressure, SEQUENTIAL_CLIENT_CALLS, Usage};
use super::ranking::{Holder, RECLAIM_GRACE, Ranking};
use crate::limits::RECONNECT_GRACE;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// The client is asked to reconnect. Its calls finish, and its streams can be resumed.
    Reconnect(Limit),
    Abort,
}

/// Returns the reaction for each of the `holders`, which are ordered by age, oldest first. `is_wanted`
/// says whether a call has just been refused, or a client has added to an excess.
pub(super) fn choose(
    usage: Usage,
    is_wanted: bool,
    holders: &[Holder],
    ranking: &Ranking,
) -> Vec<Option<Reaction>> {
    let mut plan = Plan {
        holders,
        reactions: vec![None; holders.len()],
        left: usage,
    };
    plan.count_departures();
    plan.reclaim_spare_tables();
    if is_wanted || usage.is_congested() || usage.pressure() >= Pressure::Full {
        plan.abort_stalled_calls();
    }
    if usage.pressure() == Pressure::Critical {
        plan.abort_bursts();
    }
    // An exhausted node slows every client, so it must not stay so once the calls have ended.
    if is_wanted || usage.at_rest().is_exhausted() {
        plan.evict(usage, ranking);
    }
    plan.reactions
}

struct Plan<'a> {
    holders: &'a [Holder],
    reactions: Vec<Option<Reaction>>,
    /// The usage once the chosen connections have left.
    left: Usage,
}

impl Plan<'_> {
    fn count_departures(&mut self) {
        let is_critical = self.left.pressure() == Pressure::Critical;
        let has_excess = self.left.excess() > 0;
        for (index, holder) in self.holders.iter().enumerate() {
            match holder.leaving_for {
                Some(_) if has_excess && !holder.has_calls => self.take(index, Reaction::Abort),
                Some(time) if is_critical && time >= RECLAIM_GRACE => {
                    self.take(index, Reaction::Abort);
                }
                // Its calls are aborted only if it is still among the largest holders.
                Some(time) if has_excess && time >= RECLAIM_GRACE => {}
                // A connection that stays for longer has a long call, such as a wait for a lock.
                Some(time) if time < 2 * RECONNECT_GRACE => self.free(holder),
                _ => {}
            }
        }
    }

    /// Some clients never resume a watch, so a connection with one goes last, and not for a burst that
    /// will pass.
    fn reclaim_spare_tables(&mut self) {
        let is_short = self.left.pressure() >= Pressure::Short;
        let ranked = self.ranked(|holder| {
            let is_worth_a_handshake = holder.spare >= MEMORY_CONNECTION_BYTES;
            (is_worth_a_handshake && holder.leaving_for.is_none()).then_some((
                !holder.has_watches,
                !holder.has_calls,
                holder.spare,
            ))
        });
        let mut spare: u64 = ranked.iter().map(|index| self.holders[*index].spare).sum();
        for index in ranked {
            let holder = &self.holders[index];
            let is_needed = if holder.has_watches {
                self.left.at_rest().pressure() >= Pressure::Short
            } else {
                self.left.pressure() >= Pressure::Tight && (is_short || !holder.has_calls)
            };
            if !is_needed || spare <= self.left.negligible() {
                return;
            }
            spare -= holder.spare;
            self.take(index, Reaction::Reconnect(Limit::StreamTables));
        }
    }

    /// Calls that advance free their memory by themselves, because new ones are refused meanwhile.
    fn abort_stalled_calls(&mut self) {
        let ranked =
            self.ranked(|holder| (holder.stalled_for >= RECLAIM_GRACE).then_some(holder.passing));
        let passing = |index: &usize| self.holders[*index].passing;
        let mut stalled: u64 = ranked.iter().map(passing).sum();
        for index in ranked {
            if stalled <= self.left.stalled_max() {
                return;
            }
            stalled -= self.holders[index].passing;
            self.take(index, Reaction::Abort);
        }
    }

    /// At the last level there is no time to wait for calls, because those that wait for the node still grow.
    /// A client with one call at a time is spared: refusing its request frees as much, and keeps its streams.
    /// Smaller holders do not pay in its place.
    fn abort_bursts(&mut self) {
        let mut rest = self.left;
        for index in self.ranked(|holder| Some(holder.passing)) {
            if self.left.pressure() < Pressure::Short || !rest.is_busy() {
                return;
            }
            let holder = self.holders[index];
            rest.passing = rest.passing.saturating_sub(holder.passing);
            if holder.passing_calls > SEQUENTIAL_CLIENT_CALLS {
                self.take(index, Reaction::Abort);
            }
        }
    }

    /// Takes the excess from the top of the `ranking`.
    fn evict(&mut self, before: Usage, ranking: &Ranking) {
        // Aborted calls free more than they were charged, so they must not make the excess seem larger.
        let freed = before.lasting - self.left.lasting;
        let mut excess = before
            .excess()
            .saturating_sub(freed)
            .min(self.left.excess());
        for &index in ranking.order.iter().rev() {
            let holder = &self.holders[index];
            match holder.leaving_for {
                _ if excess == 0 => return,
                _ if self.reactions[index].is_some() => continue,
                None => self.take(index, Reaction::Reconnect(Limit::LargestHolder)),
                Some(_) => self.take(index, Reaction::Abort),
            }
            excess = excess.saturating_sub(holder.lasting);
        }
    }

    /// The holders that have a `rank` and no reaction yet, from the highest. In a tie, the newest is first.
    fn ranked<K: Ord>(&self, rank: impl Fn(&Holder) -> Option<K>) -> Vec<usize> {
        let unchosen = (0..self.holders.len()).filter(|index| self.reactions[*index].is_none());
        let ranks =
            unchosen.filter_map(|index| Some(Reverse((rank(&self.holders[index])?, index))));
        let mut ranks: Vec<_> = ranks.collect();
        ranks.sort_unstable();
        ranks.into_iter().map(|Reverse((_, index))| index).collect()
    }

    fn take(&mut self, index: usize, reaction: Reaction) {
        self.reactions[index] = Some(reaction);
        self.free(&self.holders[index]);
    }

    fn free(&mut self, holder: &Holder) {
        let left = &mut self.left;
        left.total = left.total.saturating_sub(holder.lasting + holder.passing);
        left.lasting = left.lasting.saturating_sub(holder.lasting);
        left.passing = left.passing.saturating_sub(holder.passing);
    }
}

#[cfg(test)]
mod tests;
