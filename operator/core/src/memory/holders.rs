//! Which processes may hold a read lease, and what proves that they have stopped (V5). A proof only spares the next
//! primary a wait: in doubt there is none. Only a process's own word counts, or that of the next in its pod: what
//! Kubernetes says of a container may be late by any time, and then is of an earlier one.

use standby_core::{Epoch, NodeId, View};

use super::Tracker;
use crate::observe::{NodeReport, NodeRole, Observation};

/// A process that was seen as primary: one run, in one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The node.
    pub node: NodeId,
    /// The run of its process.
    pub run: String,
    /// The pod object it runs in.
    pub pod_uid: String,
    /// It was seen serving: whatever leases older primaries held had ended by then (V5).
    pub served: bool,
    /// The last epoch in which it may have served.
    pub epoch: Epoch,
}

impl Holder {
    /// Whether its pod runs another process, or it has said that it gave up the role for all epochs in which it had it.
    fn has_stopped(&self, observation: &Observation) -> bool {
        let facts = observation.node(&self.node.name);
        let report = facts.and_then(|facts| facts.report.as_ref());
        let report = report.filter(|it| it.node == self.node && it.pod_uid == self.pod_uid);
        report.is_some_and(|report| {
            let gave_up = matches!(report.role, NodeRole::SteppedDown | NodeRole::Follower);
            report.run != self.run || (gave_up && report.epoch() >= self.epoch)
        })
    }
}

impl Tracker {
    /// Views that somebody else recorded meanwhile may have had primaries of which nothing is known
    /// here: whoever was seen last is not the one before, and proves nothing.
    pub(super) fn follow_views(&mut self, epoch: Epoch) {
        let gap = self
            .followed
            .is_some_and(|last| epoch != last && epoch != last.next());
        if gap {
            self.forget_holders();
        }
        self.followed = Some(epoch);
    }

    /// Whoever a view that can acknowledge names may serve in it, also without this operator hearing of that: a
    /// primary that had stepped down does, when a write that was given up for lost lands after all.
    pub(super) fn saw_named(&mut self, view: &View) {
        if !view.can_acknowledge() {
            return;
        }
        let is_named = |holder: &&mut Holder| {
            holder.node == view.primary && (view.run.is_empty() || view.run == holder.run)
        };
        match self.holder.as_mut().filter(is_named) {
            Some(holder) => holder.epoch = view.epoch,
            None => self.forget_holders(),
        }
    }

    fn forget_holders(&mut self) {
        self.holder = None;
        self.before.clear();
        self.before_unknown = true;
    }

    pub(super) fn saw_primary(&mut self, report: &NodeReport) {
        let same = self
            .holder
            .as_ref()
            .is_some_and(|h| h.node == report.node && h.run == report.run);
        if !same {
            match self.holder.take() {
                Some(old) => {
                    if old.served {
                        self.before.clear();
                        self.before_unknown = false;
                    }
                    self.before.push(old);
                }
                None => self.before_unknown = true,
            }
            self.holder = Some(Holder {
                node: report.node.clone(),
                run: report.run.clone(),
                pod_uid: report.pod_uid.clone(),
                served: false,
                epoch: report.epoch(),
            });
        }
        if let Some(holder) = &mut self.holder {
            holder.served |= report.serving;
        }
    }

    /// Whether every process that may hold a read lease from before the primary of `view` is proven
    /// to have stopped (V5): what allows the new primary not to wait.
    #[must_use]
    pub fn previous_stopped(&self, observation: &Observation, view: &View) -> bool {
        let Some(holder) = &self.holder else {
            return false;
        };
        let live_run = observation
            .live(&view.primary)
            .filter(|report| report.role == NodeRole::Primary && report.epoch() == view.epoch)
            .map(|report| report.run.as_str());
        let is_current = holder.node == view.primary && live_run == Some(holder.run.as_str());
        let mut earlier: Vec<&Holder> = Vec::new();
        if is_current {
            if self.before_unknown {
                return false;
            }
            earlier.extend(&self.before);
        } else {
            // The view's primary has not been seen in its role yet: the last one seen is before it.
            if !holder.served {
                if self.before_unknown {
                    return false;
                }
                earlier.extend(&self.before);
            }
            earlier.push(holder);
        }
        !earlier.is_empty() && earlier.iter().all(|holder| holder.has_stopped(observation))
    }
}
