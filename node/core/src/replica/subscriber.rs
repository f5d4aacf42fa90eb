//! The role of a node that is never promoted (V12). It appends committed entries from the feed, has
//! no peers, and takes no view from the operator, so it is never waited for, complete or primary.

use crate::entry::{Entry, Position};
use crate::feed::limits::DETACHED_AFTER;
use crate::feed::{self, Failure, Links, Phase, Reply, SourceState, Subscribe, Subscription};
use crate::ids::{Index, Micros};
use crate::view::View;

use super::{Mutant, Output, Replica, Role, SessionId, Start};

/// A subscriber's state, which lasts as long as the process.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub links: Links,
    /// The log is known to be committed up to here. A former candidate's later entries stay
    /// unapplied until a source confirms or contradicts them, because they may be the only copy of
    /// acknowledged writes.
    committed: Index,
    /// [`feed::Output::MarkCommittedOnly`] was emitted.
    marked: bool,
    pub lag_bytes: u64,
}

impl Replica {
    /// Creates the replica of a process that is never promoted (V12).
    #[must_use]
    pub fn never_promoted(start: Start, now: Micros) -> Self {
        let mut replica = Self::idle(start, now);
        replica.role = Role::Subscriber(Box::new(Subscriber {
            links: Links::new(),
            committed: replica.commit,
            marked: false,
            lag_bytes: 0,
        }));
        replica
    }

    /// Commits the log through `position`, which the volume records as committed. Called at
    /// startup, so that a restart takes no reader back behind what it has seen (V12).
    pub fn recall_committed(&mut self, position: Position) {
        let holds = self.log.position_at(position.index) == Some(position);
        if !holds || self.bars_primacy() || self.has(Mutant::RestartAtCheckpoint) {
            return;
        }
        if let Role::Subscriber(subscriber) = &mut self.role {
            subscriber.committed = subscriber.committed.max(position.index);
        }
        self.commit_durable(position.index);
    }

    /// Whether this process is never promoted.
    #[must_use]
    pub fn is_never_promoted(&self) -> bool {
        matches!(self.role, Role::Subscriber(_))
    }

    /// The state of the feed, on a node that is never promoted.
    #[must_use]
    pub fn subscription(&self, now: Micros) -> Option<Subscription> {
        let Role::Subscriber(subscriber) = &self.role else {
            return None;
        };
        let link = subscriber.links.main().filter(|link| link.is_accepted());
        let age = self.freshness.age(self.commit, now);
        let silent = self.freshness.silent(now);
        let attached = silent.is_some_and(|silent| silent < DETACHED_AFTER);
        let failure = subscriber.links.worst_failure();
        Some(Subscription {
            state: match link.map(|link| link.phase) {
                None => feed::State::Connecting,
                Some(Phase::Streaming) => feed::State::Streaming,
                Some(_) => feed::State::Resyncing,
            },
            source: link.map(|link| link.source.clone()),
            lag: age.unwrap_or(now.since(self.started)),
            lag_unknown: age.is_none(),
            lag_bytes: subscriber.lag_bytes,
            attached,
            failure: failure.filter(|_| link.is_none() || !attached).cloned(),
        })
    }

    fn links(&mut self) -> Option<&mut Links> {
        match &mut self.role {
            Role::Subscriber(subscriber) => Some(&mut subscriber.links),
            _ => None,
        }
    }

    pub(super) fn on_feed(&mut self, input: feed::Input) {
        let now = self.now;
        let Some(links) = self.links() else { return };
        match input {
            feed::Input::Sources(sources) => links.set_sources(now, sources),
            feed::Input::Connected(session) => links.on_connected(now, session),
            feed::Input::Alive(session) => links.on_alive(now, session),
            feed::Input::Closed(session, failure) => links.fail(now, session, failure),
            feed::Input::Reply(session, reply) => self.on_reply(session, reply),
            feed::Input::Committed(position) => {
                // The answer to a handshake assumes the commit index that it described.
                let answered = |phase| matches!(phase, Phase::Subscribed | Phase::Snapshot);
                let main = links.main().filter(|link| answered(link.phase));
                let source = main.map(|link| link.source.clone());
                let before = self.commit;
                if !self.restoring {
                    self.recall_committed(position);
                }
                let source = source.filter(|_| self.commit != before);
                if let (Some(source), Some(links)) = (source, self.links()) {
                    links.switch_to(now, &source);
                }
            }
        }
    }

    fn on_reply(&mut self, session: SessionId, reply: Reply) {
        let now = self.now;
        let last = self.log.last();
        let Some(links) = self.links() else { return };
        links.on_alive(now, session);
        let main = links.main().filter(|link| link.session == session);
        let main = main.map(|link| (link.phase, link.since));
        match (reply, main) {
            (Reply::Refused(failure), _) => links.fail(now, session, failure),
            (Reply::Accepted { start, state }, None) => {
                links.on_probe_accepted(now, session, start.is_none(), &state);
            }
            (_, None) => {}
            (Reply::Accepted { start, state }, Some((Phase::Subscribed, asked_at))) => {
                self.on_accepted(session, start, state, asked_at);
            }
            (Reply::Heartbeat { echo, state }, _) => self.on_source_state(echo.min(now), state),
            (Reply::Entries { previous, entries }, Some((Phase::Streaming, _)))
                if previous == last =>
            {
                self.on_entries(entries);
            }
            (Reply::Released, _) => {
                if let Some(source) = links.main().map(|link| link.source.clone()) {
                    links.switch_to(now, &source);
                }
            }
            _ => links.fail(
                now,
                session,
                Failure::unreachable("it sent an unexpected message"),
            ),
        }
    }

    fn on_accepted(
        &mut self,
        session: SessionId,
        start: Option<Position>,
        state: SourceState,
        asked_at: Micros,
    ) {
        let now = self.now;
        let damaged = self.bars_primacy();
        let Role::Subscriber(subscriber) = &mut self.role else {
            return;
        };
        if damaged && state.commit >= self.commit.max(self.log.last().index).max(Index(1)) {
            // The source's log covers all that this volume still holds.
            self.outputs.push(Output::Discard);
        }
        let fits = |start: Position| {
            start.index >= subscriber.committed && self.log.position_at(start.index) == Some(start)
        };
        if damaged || !start.is_none_or(fits) {
            let failure = Failure::unreachable("it cannot continue this node's log");
            return subscriber.links.fail(now, session, failure);
        }
        if let Some(link) = subscriber.links.main_mut() {
            link.enter(start.map_or(Phase::Snapshot, |_| Phase::Streaming), now);
        }
        if let Some(start) = start {
            subscriber.committed = start.index;
            if start != self.log.last() {
                self.log.truncate_after(start.index);
                self.outputs.push(Output::Truncate(start.index));
            }
        }
        self.on_source_state(asked_at, state);
    }

    fn on_entries(&mut self, entries: Vec<Entry>) {
        for entry in &entries {
            self.log.append(entry.position);
        }
        if let Role::Subscriber(subscriber) = &mut self.role {
            subscriber.committed = self.log.last().index;
        }
        if !entries.is_empty() {
            self.outputs.push(Output::Append(entries));
        }
    }

    /// Handles the main source's state, which it sent no earlier than `at`.
    fn on_source_state(&mut self, at: Micros, state: SourceState) {
        let Role::Subscriber(subscriber) = &mut self.role else {
            return;
        };
        subscriber.links.on_state(at, &state);
        let accepted = subscriber.links.main().filter(|link| link.is_accepted());
        if accepted.is_some() {
            subscriber.lag_bytes = state.lag_bytes;
            if let Some(silent) = state.silent {
                self.freshness.record_contact(at, silent);
            }
            if let Some(age) = state.age {
                let own = self.commit;
                self.freshness.record_commit(own, state.commit, at, age);
            }
        }
        if let Some(view) = state.view {
            self.store_fed_view(view);
        }
    }

    /// Stores a later view for status calls and for a later promotion of this site. It assigns no
    /// role.
    fn store_fed_view(&mut self, view: View) {
        let known = self.storing.as_ref().or(self.view.as_ref());
        let is_later = known.is_none_or(|known| view.epoch > known.epoch);
        if is_later && view.cluster_id == self.cluster_id && view.check().is_ok() {
            self.storing = Some(view.clone());
            self.outputs.push(Output::StoreView(view));
        }
    }

    fn commit_durable(&mut self, committed: Index) {
        let commit = committed.min(self.log.durable());
        if commit > self.commit {
            self.commit = commit;
            self.outputs.push(Output::Commit(commit));
        }
    }

    /// Whether the main source announced a snapshot on `session`, which has now begun.
    pub(super) fn begin_fed_snapshot(&mut self, session: SessionId) -> bool {
        let link = self.links().and_then(Links::main_mut);
        let link = link.filter(|link| link.session == session && link.phase == Phase::Snapshot);
        link.map(|link| link.restored = true).is_some()
    }

    /// Subscribes again on the connection that carried the snapshot.
    pub(super) fn end_fed_snapshot(&mut self) {
        let Role::Subscriber(subscriber) = &mut self.role else {
            return;
        };
        subscriber.committed = self.commit;
        let link = subscriber.links.main_mut();
        if let Some(link) = link.filter(|link| link.phase == Phase::Snapshot) {
            link.enter(Phase::Connected, self.now);
        }
    }

    pub(super) fn subscriber_tick(&mut self) {
        let now = self.now;
        let last = self.log.last().index;
        let damaged = self.bars_primacy();
        let Role::Subscriber(subscriber) = &mut self.role else {
            return;
        };
        let committed = subscriber.committed.min(last);
        if committed == last && !damaged && !subscriber.marked {
            subscriber.marked = true;
            let mark = feed::Output::MarkCommittedOnly;
            self.outputs.push(Output::Feed(mark));
        }
        let settled = self.log.durable() == last && self.commit >= committed && !self.restoring;
        let describe = |probe| Subscribe {
            cluster_id: self.cluster_id.clone(),
            name: self.node.name.clone(),
            log: self.log.outline().clone(),
            commit: committed,
            probe,
        };
        subscriber.links.subscribe(now, settled, describe);
        subscriber.links.tick(now, self.commit);
        let outputs = subscriber.links.drain();
        self.outputs.extend(outputs.into_iter().map(Output::Feed));
        self.commit_durable(committed);
    }
}
