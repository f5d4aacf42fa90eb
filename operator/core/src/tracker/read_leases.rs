//! Tracks which processes may hold a read lease, and the proof that they have stopped (V5).
//!
//! A proof only saves the next primary a wait, so any uncertainty counts as no proof. The only
//! evidence is a report from the process itself or from a later process in its pod. A container
//! status from Kubernetes can be arbitrarily late and may describe an earlier container.

use standby_core::{Epoch, NodeId, View};

use crate::model::{NodeReport, NodeRole, Observation};

/// A process that was seen acting as primary.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Holder {
    node: NodeId,
    run: String,
    pod_uid: String,
    /// The process was seen serving, so the leases of all earlier primaries had expired (V5).
    served: bool,
    /// The last epoch in which the process may have served.
    epoch: Epoch,
}

impl Holder {
    /// Whether another process now runs in the holder's pod, or the holder reported leaving the
    /// primary role for every epoch in which it had it.
    fn has_stopped(&self, observation: &Observation) -> bool {
        observation
            .last_report(&self.node.name)
            .filter(|report| report.node == self.node && report.pod_uid == self.pod_uid)
            .is_some_and(|report| {
                let demoted = matches!(report.role, NodeRole::SteppedDown | NodeRole::Follower);
                report.run != self.run || (demoted && report.epoch() >= self.epoch)
            })
    }
}

/// The processes that may hold a read lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReadLeases {
    /// The process last seen as primary.
    latest: Option<Holder>,
    /// Earlier primaries whose lease may still be valid.
    earlier: Vec<Holder>,
    /// There may be earlier primaries that this operator never saw.
    earlier_unknown: bool,
    /// The epoch of the last observed view.
    observed_epoch: Option<Epoch>,
}

impl ReadLeases {
    /// Forgets all holders if an epoch was skipped. Another operator recorded views in between, so
    /// the last primary seen here may not be the previous one.
    pub(super) fn observe_epoch(&mut self, epoch: Epoch) {
        if self
            .observed_epoch
            .is_some_and(|last| epoch != last && epoch != last.next())
        {
            self.forget_holders();
        }
        self.observed_epoch = Some(epoch);
    }

    /// Accounts for the primary of any view that can acknowledge, since it may serve without this
    /// operator seeing that. For example, a primary that stepped down serves again if a view write
    /// that had timed out is applied after all.
    pub(super) fn observe_view(&mut self, view: &View) {
        if !view.can_acknowledge() {
            return;
        }
        let is_named = |holder: &&mut Holder| {
            holder.node == view.primary && (view.run.is_empty() || view.run == holder.run)
        };
        match self.latest.as_mut().filter(is_named) {
            Some(holder) => holder.epoch = view.epoch,
            None => self.forget_holders(),
        }
    }

    fn forget_holders(&mut self) {
        self.latest = None;
        self.earlier.clear();
        self.earlier_unknown = true;
    }

    /// Records the reporting process as the latest primary.
    pub(super) fn observe_primary(&mut self, report: &NodeReport) {
        let is_known = self
            .latest
            .as_ref()
            .is_some_and(|holder| holder.node == report.node && holder.run == report.run);
        if !is_known {
            match self.latest.take() {
                Some(previous) => {
                    if previous.served {
                        self.earlier.clear();
                        self.earlier_unknown = false;
                    }
                    self.earlier.push(previous);
                }
                None => self.earlier_unknown = true,
            }
            self.latest = Some(Holder {
                node: report.node.clone(),
                run: report.run.clone(),
                pod_uid: report.pod_uid.clone(),
                served: false,
                epoch: report.epoch(),
            });
        }
        if let Some(holder) = &mut self.latest {
            holder.served |= report.serving;
        }
    }

    /// The UID of the pod in which `node` acted as primary, if `node` is the last primary seen.
    pub(crate) fn primary_pod_uid(&self, node: &NodeId) -> Option<&str> {
        let holder = self.latest.as_ref().filter(|holder| holder.node == *node)?;
        Some(&holder.pod_uid)
    }

    /// Whether every lease holder before the primary of `view` is proven to have stopped.
    pub(super) fn previous_stopped(&self, observation: &Observation, view: &View) -> bool {
        let Some(latest) = &self.latest else {
            return false;
        };
        let live_run = observation
            .live(&view.primary)
            .filter(|report| report.role == NodeRole::Primary && report.epoch() == view.epoch)
            .map(|report| report.run.as_str());
        let is_current = latest.node == view.primary && live_run == Some(latest.run.as_str());
        let mut previous: Vec<&Holder> = Vec::new();
        if is_current || !latest.served {
            if self.earlier_unknown {
                return false;
            }
            previous.extend(&self.earlier);
        }
        // Until the view's primary is seen in its role, the latest holder is a predecessor too.
        if !is_current {
            previous.push(latest);
        }
        !previous.is_empty()
            && previous
                .iter()
                .all(|holder| holder.has_stopped(observation))
    }
}
