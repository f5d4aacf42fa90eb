//! Follows each follower from its start, or from a snapshot, until it has caught up. A follower that
//! falls behind later is lagging, not resyncing, so a burst of writes does not change `Ready`.

use std::collections::BTreeMap;

use standby_core::{Index, Micros};

use crate::limits;
use crate::model::{LinkState, NodeReport, NodeRole, Observation};

/// A resync in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resync {
    pub since: Micros,
    pub from_snapshot: bool,
    /// The node's `received_bytes` at the beginning.
    received_before: u64,
    /// The primary's commit index when the node was last far behind. A fixed goal can be reached
    /// while writes continue.
    goal: Index,
}

impl Resync {
    /// How far the node has come, as in "is resyncing from the log: 3 of 9 entries applied".
    pub(crate) fn describe(&self, report: &NodeReport) -> String {
        if !self.from_snapshot {
            let applied = report.applied;
            let goal = self.goal;
            return format!("is resyncing from the log: {applied} of {goal} entries applied");
        }
        match report.received_bytes.saturating_sub(self.received_before) >> 20 {
            0 => "is resyncing from a snapshot".to_owned(),
            mib => format!("is resyncing from a snapshot: {mib} MiB received"),
        }
    }
}

/// One run of a node's process that has resynced or was seen caught up.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    id: String,
    resync: Option<Resync>,
}

/// The resyncs of the nodes that may take over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resyncs {
    runs: BTreeMap<String, Run>,
    /// The nodes that caught up in the last observation, and how long they took.
    pub finished: Vec<(String, Micros)>,
}

impl Resyncs {
    /// The resync of the process that sent `report`, if one is in progress.
    pub(crate) fn of(&self, report: &NodeReport) -> Option<&Resync> {
        let run = self.runs.get(&report.node.name)?;
        let is_current = run.id == report.run && report.role == NodeRole::Follower;
        run.resync.as_ref().filter(|_| is_current)
    }

    pub(super) fn observe(&mut self, observation: &Observation, now: Micros) {
        self.finished.clear();
        self.runs.retain(|name, run| {
            let report = observation.last_report(name);
            report.is_some_and(|report| report.run == run.id)
        });
        let primary = observation.live_primary();
        let Some(primary) = primary.filter(|report| report.role == NodeRole::Primary) else {
            return;
        };
        for report in observation.live_reports() {
            if report.role == NodeRole::Follower {
                self.observe_follower(primary, report, now);
            }
        }
    }

    fn observe_follower(&mut self, primary: &NodeReport, report: &NodeReport, now: Micros) {
        let name = &report.node.name;
        let peer = primary.peer(&report.node).filter(|peer| peer.connected);
        let is_linked = report.link.is_some_and(|link| link.state == LinkState::Up);
        // The follower may report its connection before the primary does.
        let is_empty = is_linked && report.applied == Index(0) && primary.commit > Index(0);
        if peer.is_none() && !is_empty {
            return;
        }
        let from_snapshot = peer.is_some_and(|peer| peer.in_snapshot);
        let unapplied = report.commit.0.saturating_sub(report.applied.0);
        let is_far_behind = is_empty
            || unapplied > limits::CAUGHT_UP_LAG_ENTRIES_MAX
            || peer.is_some_and(|peer| primary.excessive_lag(peer).is_some());

        let known = self.runs.remove(name);
        let was_caught_up = known.as_ref().is_some_and(|run| run.resync.is_none());
        let resync = match known.and_then(|run| run.resync) {
            Some(resync) if is_far_behind => Some(Resync {
                from_snapshot,
                goal: primary.commit,
                ..resync
            }),
            // A forced promotion can lower the commit index.
            Some(resync) if report.applied < resync.goal.min(primary.commit) => Some(resync),
            Some(resync) => {
                self.finished.push((name.clone(), now.since(resync.since)));
                None
            }
            None => (from_snapshot || (is_far_behind && !was_caught_up)).then_some(Resync {
                since: now,
                from_snapshot,
                received_before: if is_empty { 0 } else { report.received_bytes },
                goal: primary.commit,
            }),
        };
        let id = report.run.clone();
        self.runs.insert(name.clone(), Run { id, resync });
    }
}
