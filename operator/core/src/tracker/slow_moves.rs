//! The moves of roles away from slow nodes: the one in progress, and the rate limit.

use jiff::Timestamp;
use serde_json::{Value, json};
use standby_core::{Epoch, Index, Micros, NodeId};

use crate::limits;

/// A role that writes wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Primary,
    Standby,
}

impl Role {
    const ALL: [Self; 2] = [Self::Primary, Self::Standby];

    /// The role's key in the stored history.
    fn key(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Standby => "standby",
        }
    }
}

/// The move of a role away from a slow node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlowMove {
    /// The epoch in which the move began. The next view completes or abandons it.
    pub epoch: Epoch,
    pub role: Role,
    pub old: NodeId,
    pub new: NodeId,
    /// The commit index at which writes stalled. Replicas receive nothing during a stall, so even a
    /// hung one looks caught up until it has to sync a later entry.
    pub stalled_at: Option<Index>,
    pub why: String,
}

/// The last move of one role.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LastMove {
    from: String,
    time: Timestamp,
    doublings: u32,
}

impl LastMove {
    fn read(value: &Value) -> Option<Self> {
        let doublings = u32::try_from(value["doublings"].as_u64()?).ok()?;
        Some(Self {
            from: value["from"].as_str()?.to_owned(),
            time: value["time"].as_str()?.parse().ok()?,
            doublings: doublings.min(limits::SLOW_MOVE_DOUBLINGS_MAX),
        })
    }

    fn wait_ms(&self) -> u64 {
        limits::SLOW_MOVE_WAIT_MS << self.doublings
    }

    /// The distance counts in both directions, so that a wrong clock cannot block moves for long.
    fn is_within(&self, waits: u64, wall: Timestamp) -> bool {
        wall.as_millisecond().abs_diff(self.time.as_millisecond()) < waits * self.wait_ms()
    }
}

/// What the planner knows about moves away from slow nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlowMoves {
    /// The move that this operator began last.
    pub started: Option<SlowMove>,
    /// A move is waiting for proof that the API server responds.
    pub needs_api_check: bool,
    /// When the API server was last checked, and whether it responded quickly.
    api_check: Option<(Micros, bool)>,
    /// The history that is stored with the view.
    last: Vec<(Role, LastMove)>,
}

impl SlowMoves {
    fn last(&self, role: Role) -> Option<&LastMove> {
        let found = self.last.iter().find(|(moved, _)| *moved == role);
        found.map(|(_, last)| last)
    }

    /// The minimum time between two moves of `role`, unless it has passed.
    pub(crate) fn pending_wait(&self, role: Role, wall: Timestamp) -> Option<Micros> {
        let last = self.last(role).filter(|last| last.is_within(1, wall))?;
        Some(Micros::from_millis(last.wait_ms()))
    }

    /// Whether the node `name` lost a role recently. Load follows the role, so it may only look fast.
    pub(crate) fn avoids(&self, name: &str, wall: Timestamp) -> bool {
        let mut moves = self.last.iter().filter(|(_, last)| last.from == name);
        moves.any(|(_, last)| last.is_within(limits::SLOW_NODE_AVOIDED_WAITS, wall))
    }

    /// Whether the API server responds quickly. `None` unless it was just checked.
    pub(crate) fn api_responds(&self, now: Micros) -> Option<bool> {
        let (at, responds) = self.api_check?;
        (now.since(at).as_millis() < limits::API_CHECK_VALID_MS).then_some(responds)
    }

    /// Notes a live read of the view. `took` is `None` if it failed.
    pub(crate) fn api_checked(&mut self, took: Option<Micros>, now: Micros) {
        let responds = took.is_some_and(|took| took.as_millis() < limits::API_RESPONSIVE_MS);
        (self.api_check, self.needs_api_check) = (Some((now, responds)), false);
    }

    /// Replaces the history with the stored one. What is malformed counts as absent.
    pub(crate) fn load(&mut self, stored: &str) {
        let value: Value = serde_json::from_str(stored).unwrap_or_default();
        let read = |role: Role| Some((role, LastMove::read(&value[role.key()])?));
        self.last = Role::ALL.into_iter().filter_map(read).collect();
    }

    /// The history to store with the view of `epoch`, if that view ends a move. An abandoned move
    /// counts too, since it has cost an epoch.
    pub(crate) fn history_for(&self, epoch: Epoch, wall: Timestamp) -> Option<String> {
        let ended = self
            .started
            .as_ref()
            .filter(|started| started.epoch.next() == epoch)?;
        let is_recent =
            |last: &&LastMove| last.is_within(2 * limits::SLOW_NODE_AVOIDED_WAITS, wall);
        let previous = self.last(ended.role).filter(is_recent);
        let new = LastMove {
            from: ended.old.name.clone(),
            time: wall,
            doublings: previous.map_or(0, |last| last.doublings + 1),
        };
        let mut history = json!({});
        for (role, last) in self.last.iter().chain([&(ended.role, new)]) {
            let time = last.time.to_string();
            history[role.key()] =
                json!({"from": last.from, "time": time, "doublings": last.doublings});
        }
        Some(history.to_string())
    }
}

#[cfg(test)]
mod tests;
