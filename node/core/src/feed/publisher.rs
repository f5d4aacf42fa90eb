//! The serving side of one feed connection. It answers a subscriber from this node's committed log,
//! and never changes the node's own state.

use super::limits::CATCH_UP_WITHIN;
use super::{Failure, FailureKind, Reply, Request, SourceState, Subscribe};
use crate::entry::Position;
use crate::ids::{ClusterId, Epoch, Index, Micros};
use crate::log_index::LogOutline;

/// What a node can offer to subscribers at one instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The node's cluster.
    pub cluster_id: ClusterId,
    /// The committed part of its log.
    pub log: LogOutline,
    /// The highest epoch that it knows.
    pub epoch: Epoch,
    /// The epoch of the latest forced promotion; zero if there was none.
    pub history: Epoch,
    /// How current it is.
    pub state: SourceState,
    /// It is restoring a snapshot, and cannot open one.
    pub restoring: bool,
    /// Why its data must not be passed on.
    pub unusable: Option<String>,
}

impl Offer {
    /// The history of this node's state at `position`, from an offer that was made afterwards.
    /// `None` while a view has committed nothing yet, because it may begin a new history.
    #[must_use]
    pub fn history_at(&self, position: Position) -> Option<Epoch> {
        (self.state.view.is_some() && position.epoch >= self.history).then_some(self.history)
    }
}

/// A publisher's action for the I/O layer. Actions must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "moved once, then destructured")]
pub enum Action {
    /// Send a message.
    Send(Reply),
    /// Stream [`Reply::Entries`] from after `start`, as far as
    /// [`Replica::feed_limit`](crate::replica::Replica::feed_limit) allows at each moment.
    Stream {
        /// The end of the subscriber's log.
        start: Position,
    },
    /// Send a snapshot. The subscriber subscribes again afterwards.
    Snapshot {
        /// The snapshot must include this index.
        at_least: Index,
    },
    /// Report that the peer's site has started a history of this epoch, above this node's.
    Superseded(Epoch),
    /// Close the connection.
    Close,
}

/// How a subscriber's log relates to the committed log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Match {
    ContinuesFrom(Position),
    NeedsSnapshot,
    Ahead,
    Diverged,
}

/// Serves one subscriber.
#[derive(Debug, Default)]
pub struct Publisher {
    /// A subscriber of this cluster has introduced itself.
    subscribed: bool,
    /// An unanswered handshake, and when it arrived. Each ping reconsiders it.
    waiting: Option<(Subscribe, Micros)>,
    /// The epoch of the last view sent.
    sent_view: Epoch,
}

impl Publisher {
    /// Handles one request.
    pub fn receive(&mut self, now: Micros, request: Request, offer: &Offer) -> Vec<Action> {
        let ping = match request {
            Request::Subscribe(Subscribe { cluster_id, .. })
            | Request::Base { cluster_id, .. }
            | Request::Announce { cluster_id, .. }
                if cluster_id != offer.cluster_id =>
            {
                let own = &offer.cluster_id;
                let detail = format!("it belongs to cluster {own}, not {cluster_id}");
                return refuse(FailureKind::OtherCluster, detail);
            }
            Request::Announce { epoch, .. } => return Self::on_announce(epoch, offer),
            Request::Base { .. } => {
                self.subscribed = true;
                return Self::on_base(offer);
            }
            Request::Subscribe(subscribe) => {
                self.subscribed = true;
                self.waiting = Some((subscribe, now));
                None
            }
            Request::Ping { .. } if !self.subscribed => return Vec::new(),
            Request::Ping { sent_at, .. } => Some(sent_at),
        };
        if let Some(why) = &offer.unusable {
            return refuse(FailureKind::Unreachable, format!("it cannot serve: {why}"));
        }
        let mut actions = self.answer(now, offer);
        if let Some(echo) = ping.filter(|_| actions.is_empty()) {
            let state = self.state(offer);
            actions.push(Action::Send(Reply::Heartbeat { echo, state }));
        }
        actions
    }

    fn on_base(offer: &Offer) -> Vec<Action> {
        let restoring = offer.restoring.then_some("it is resyncing");
        match offer.unusable.as_deref().or(restoring) {
            Some(why) => refuse(FailureKind::Unreachable, format!("it cannot serve: {why}")),
            None => vec![Action::Snapshot {
                at_least: offer.state.commit,
            }],
        }
    }

    fn on_announce(epoch: Epoch, offer: &Offer) -> Vec<Action> {
        let superseded = (epoch > offer.epoch).then_some(Action::Superseded(epoch));
        let reply = [Action::Send(Reply::Announced), Action::Close];
        superseded.into_iter().chain(reply).collect()
    }

    /// Answers the waiting handshake, unless this node may soon be able to give a better answer.
    fn answer(&mut self, now: Micros, offer: &Offer) -> Vec<Action> {
        let Some((subscribe, since)) = &self.waiting else {
            return Vec::new();
        };
        let own = offer.log.last;
        let theirs = subscribe.log.last;
        let (start, follows) = match compare(offer, subscribe) {
            Match::ContinuesFrom(start) => (Some(start), Action::Stream { start }),
            // Sending the subscriber elsewhere would copy the same snapshot over the link twice.
            Match::NeedsSnapshot if offer.restoring && !subscribe.probe => return Vec::new(),
            Match::NeedsSnapshot => {
                let at_least = offer.log.base.index.max(subscribe.commit);
                (None, Action::Snapshot { at_least })
            }
            Match::Ahead if now.since(*since) < CATCH_UP_WITHIN => return Vec::new(),
            Match::Ahead => {
                let detail = format!("it has committed up to {own}, but this node has {theirs}");
                return refuse(FailureKind::Behind, detail);
            }
            Match::Diverged => {
                let detail = format!(
                    "this node's log, which ends at {theirs}, is not known to be part of the \
                     source's history, which ends at {own}; the volume is left untouched"
                );
                return refuse(FailureKind::Diverged, detail);
            }
        };
        let follows = if subscribe.probe {
            Action::Close
        } else {
            follows
        };
        self.waiting = None;
        let state = self.state(offer);
        vec![Action::Send(Reply::Accepted { start, state }), follows]
    }

    /// This node's state. The view goes only to an accepted subscriber, and only once.
    fn state(&mut self, offer: &Offer) -> SourceState {
        let mut state = offer.state.clone();
        let is_due = |epoch| self.waiting.is_none() && epoch > self.sent_view;
        state.view = state.view.filter(|view| is_due(view.epoch));
        if let Some(view) = &state.view {
            self.sent_view = view.epoch;
        }
        state
    }
}

fn refuse(kind: FailureKind, detail: impl Into<String>) -> Vec<Action> {
    let refusal = Reply::Refused(Failure::new(kind, detail));
    vec![Action::Send(refusal), Action::Close]
}

fn compare(offer: &Offer, subscribe: &Subscribe) -> Match {
    let own = &offer.log;
    let theirs = &subscribe.log;
    let commit = subscribe.commit;
    // Such a log may be the only copy of writes that the forced promotion lost, whether or not the
    // subscriber knows that they were committed. Nothing of it is overwritten.
    let predates_history = theirs.last != Position::START && theirs.last.epoch < offer.history;
    match own.common(theirs) {
        Some(common) if common == theirs.last => Match::ContinuesFrom(common),
        Some(common) if common == own.last => Match::Ahead,
        Some(common) if common.index < commit || predates_history => Match::Diverged,
        // A former candidate's tail was never committed.
        Some(common) => Match::ContinuesFrom(common),
        // Within one history, epochs never decrease.
        None if own.last.index < theirs.base.index && own.last.epoch > theirs.base.epoch => {
            Match::Diverged
        }
        None if own.last.index < theirs.base.index => Match::Ahead,
        None if own.base.index <= commit
            || theirs.epoch_at(commit) > Some(own.base.epoch)
            || predates_history =>
        {
            Match::Diverged
        }
        None => Match::NeedsSnapshot,
    }
}

#[cfg(test)]
mod tests;
