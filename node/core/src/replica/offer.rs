//! What a node offers to subscribers: only committed entries, and only a view whose epoch has one
//! (V12).

use crate::feed::{FailureKind, Offer, SourceState};
use crate::ids::{Epoch, Index, Micros};

use super::{Mutant, Replica, Role};

impl Replica {
    /// The last index that may be sent to subscribers.
    #[must_use]
    pub fn feed_limit(&self) -> Index {
        if self.has(Mutant::FeedSendsUncommitted) {
            return self.log.durable();
        }
        self.commit
    }

    /// What this node can offer to subscribers at `now`.
    #[must_use]
    pub fn offer(&self, now: Micros) -> Offer {
        let mut log = self.log.clone();
        if log.position_at(self.feed_limit()).is_some() {
            log.truncate_after(self.feed_limit());
        }
        let last = log.last();
        let any_view = self.has(Mutant::FeedSendsUncommittedView);
        let view = self.view.as_ref();
        let loss = view.and_then(|view| view.loss);
        Offer {
            cluster_id: self.cluster_id.clone(),
            log: log.outline().clone(),
            epoch: self.epoch().max(last.epoch),
            history: loss.map_or(Epoch(0), |loss| loss.epoch),
            state: SourceState {
                commit: last.index,
                age: self.freshness.age(self.commit, now),
                silent: self.freshness.silent(now),
                lag_bytes: match &self.role {
                    Role::Subscriber(subscriber) => subscriber.lag_bytes,
                    _ => 0,
                },
                view: view
                    .filter(|view| view.epoch == last.epoch || any_view)
                    .cloned(),
            },
            restoring: self.restoring,
            unusable: self.unusable_as_source(now),
        }
    }

    /// A damaged or diverged node would pass its fault on to an empty one.
    fn unusable_as_source(&self, now: Micros) -> Option<String> {
        if let Some(refusal) = self
            .refusal
            .as_ref()
            .filter(|refusal| refusal.bars_primacy())
        {
            return Some(refusal.to_string());
        }
        let (source, failure) = self.subscription(now)?.failure?;
        let diverged = failure.kind == FailureKind::Diverged;
        diverged.then(|| format!("it has diverged from its own source {}", source.name))
    }

    /// Before a heartbeat, records how current a serving primary is: no later primary can have
    /// served before every awaited node last replied.
    pub(super) fn record_primacy(&mut self) {
        let Role::Primary(primary) = &self.role else {
            return;
        };
        if self.now < primary.heartbeat_due {
            return;
        }
        let mut silent = Micros(0);
        for node in &primary.wait_for {
            let Some(peer) = primary.peers.values().find(|peer| peer.node == *node) else {
                return;
            };
            silent = silent.max(peer.detector.silence(self.now));
        }
        if self.serves() {
            self.record_primary_commit(self.commit, silent);
        }
    }

    /// Records that the primary's commit index was `commit`, `age` ago.
    pub(super) fn record_primary_commit(&mut self, commit: Index, age: Micros) {
        if age == Micros(u64::MAX) {
            return;
        }
        let own = self.commit;
        let now = self.now;
        self.freshness.record_contact(now, age);
        self.freshness.record_commit(own, commit, now, age);
    }
}
