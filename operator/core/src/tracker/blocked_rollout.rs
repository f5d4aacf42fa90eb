//! Times how long a rolling update has waited for a node that makes no progress.

use standby_core::{Micros, NodeId};

use crate::model::Observation;

/// The node that a rolling update is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlockedRollout {
    pub node: String,
    /// When the wait began, or when the node last made progress.
    pub since: Micros,
    was_live: bool,
    lowest: Option<Remaining>,
}

/// Figures that fall while a node catches up. Only a new low counts as progress, so that a resync
/// that keeps starting over does not.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Remaining {
    volume: NodeId,
    /// The lag in entries and in bytes, and the free disk space, which a snapshot uses up.
    figures: [u64; 3],
}

impl BlockedRollout {
    pub(crate) fn new(node: String, now: Micros) -> Self {
        Self {
            node,
            since: now,
            was_live: false,
            lowest: None,
        }
    }

    /// Restarts the timer if the node has returned, or has come closer to the primary.
    pub(crate) fn observe(&mut self, observation: &Observation, now: Micros) {
        let is_live = observation.live_by_name(&self.node).is_some();
        if is_live && !self.was_live {
            self.since = now;
        }
        self.was_live = is_live;
        let Some(mut current) = Remaining::of(observation, &self.node) else {
            return;
        };
        if let Some(lowest) = self
            .lowest
            .take_if(|lowest| lowest.volume == current.volume)
        {
            for (figure, lowest) in current.figures.iter_mut().zip(lowest.figures) {
                if *figure < lowest {
                    self.since = now;
                }
                *figure = lowest.min(*figure);
            }
        }
        self.lowest = Some(current);
    }
}

impl Remaining {
    fn of(observation: &Observation, name: &str) -> Option<Self> {
        let primary = observation.live_primary()?;
        let report = observation.live_by_name(name)?;
        let peer = primary.peer(&report.node)?;
        let is_catching_up = peer.connected && primary.excessive_lag(peer).is_some();
        is_catching_up.then(|| Self {
            volume: report.node.clone(),
            figures: [primary.lag_of(peer), peer.lag_bytes, report.disk_free_bytes],
        })
    }
}
