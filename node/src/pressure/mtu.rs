//! Counts, for each peer, how many MTU probes in a row have had the same outcome.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use standby_control::v1;

/// What became of a probe's full-sized packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MtuOutcome {
    /// The peer's kernel acknowledged it.
    Arrived,
    /// It was lost, although a small packet had just arrived.
    Lost,
    /// Small packets did not pass either, or the kernel's counters could not be read.
    Inconclusive,
}

#[derive(Clone, Copy, Debug, Default)]
struct Streak {
    arrived: u32,
    lost: u32,
    was_inconclusive: bool,
}

impl Streak {
    /// Losses outlast one inconclusive probe, which a busy process can cause. Arrivals do not, because
    /// a role may move on their evidence.
    fn after(self, outcome: MtuOutcome) -> Self {
        let mut next = Self::default();
        match outcome {
            MtuOutcome::Arrived => next.arrived = self.arrived.saturating_add(1),
            MtuOutcome::Lost => next.lost = self.lost.saturating_add(1),
            MtuOutcome::Inconclusive => {
                next.was_inconclusive = true;
                next.lost = if self.was_inconclusive { 0 } else { self.lost };
            }
        }
        next
    }
}

/// The results of the MTU probes, by the peer's name.
#[derive(Debug, Default)]
pub struct MtuResults(Mutex<BTreeMap<String, Streak>>);

impl MtuResults {
    /// Counts a probe. Returns whether the operator needs a report now: it compares the links of
    /// several nodes, and must not act on one that is out of date.
    pub fn record(&self, peer: &str, outcome: MtuOutcome) -> bool {
        let mut streaks = self.0.lock();
        let streak = streaks.entry(peer.to_owned()).or_default();
        let before = std::mem::replace(streak, streak.after(outcome));
        streak.lost != before.lost || streak.arrived < before.arrived
    }

    /// Forgets the nodes that are no longer peers.
    pub fn retain(&self, is_peer: impl Fn(&str) -> bool) {
        self.0.lock().retain(|name, _| is_peer(name));
    }

    /// Whether the probes of some peer are being lost.
    #[must_use]
    pub fn has_losses(&self) -> bool {
        self.0.lock().values().any(|streak| streak.lost > 0)
    }

    pub(super) fn report(&self) -> Vec<v1::MtuProbes> {
        let report = |(peer, streak): (&String, &Streak)| v1::MtuProbes {
            peer: peer.clone(),
            arrived: streak.arrived,
            lost: streak.lost,
        };
        self.0.lock().iter().map(report).collect()
    }
}

#[cfg(test)]
mod tests;
