//! The follower role: match logs with the primary, truncate, append, acknowledge and grant leases
//! (V2, V5, V6).

use crate::detect::Detector;
use crate::entry::{Entry, Position};
use crate::ids::{Epoch, Index, Micros};
use crate::message::{Hello, Leases, Message, RejectReason};

use super::{LinkState, Mutant, Output, RefusalReason, Replica, Role, SessionId};

/// Maximum delay before an unanswered `Hello` is resent.
const HELLO_DELAY_MAX: Micros = Micros::from_millis(4_000);
/// Maximum resend delay when replies do arrive, but late. A reply slower than this is never
/// accepted.
const HELLO_DELAY_LATE_MAX: Micros = Micros::from_millis(64_000);

/// A follower's state for one epoch.
#[derive(Debug)]
pub(super) struct Follower {
    /// Failure detector for the primary's heartbeats.
    pub detector: Detector,
    /// The primary has matched this node's log in this epoch.
    pub matched: bool,
    /// The primary takes heartbeat replies as leases (V5).
    pub grants_leases: bool,
    /// The primary has announced a snapshot.
    pub in_snapshot: bool,
    pub link: LinkState,
    pub last_message_at: Micros,
    pub hello_at: Micros,
    /// Delay before the `Hello` is resent. It grows because only the reply to the latest `Hello`
    /// counts, and replies are slow on a high-latency link. A reconnect does not reset it: a
    /// snapshot that answers a stale `Hello` closes the connection, and would close the next one
    /// too.
    pub hello_delay: Micros,
    /// How long the primary reports that its writes have been waiting.
    pub stuck: Micros,
    /// The commit index received from the primary.
    pub primary_commit: Index,
}

impl Follower {
    pub fn new(now: Micros, heartbeat: Micros) -> Self {
        Self {
            detector: Detector::new(now, heartbeat),
            matched: false,
            grants_leases: true,
            in_snapshot: false,
            link: LinkState::Silent,
            last_message_at: now,
            hello_at: now,
            hello_delay: heartbeat,
            stuck: Micros(0),
            primary_commit: Index(0),
        }
    }
}

impl Replica {
    /// Follows the primary of the stored view, keeping an existing connection to it.
    pub(super) fn follow(&mut self) {
        let primary = self.view.as_ref().map(|view| view.primary.clone());
        self.outputs.push(Output::Follow(primary));
        if let Some(session) = self.connected {
            self.send_hello(session);
        }
    }

    pub(super) fn on_connected(&mut self, session: SessionId) {
        self.connected = Some(session);
        self.send_hello(session);
    }

    /// Sends a `Hello`. It is resent if no reply arrives in time.
    pub(super) fn send_hello(&mut self, session: SessionId) {
        // There is no log to describe during a restore; a `Hello` is sent afterwards.
        if self.restoring || !matches!(self.role, Role::Follower(_)) {
            return;
        }
        self.hello_attempt += 1;
        let hello = Hello {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            view: self.view.clone(),
            log: self.log.outline().clone(),
            commit: self.commit,
            damaged: self.bars_primacy(),
            attempt: self.hello_attempt,
        };
        let now = self.now;
        if let Role::Follower(follower) = &mut self.role {
            follower.matched = false;
            follower.in_snapshot = false;
            follower.hello_at = now;
        }
        self.outputs
            .push(Output::Send(session, Message::Hello(hello)));
    }

    pub(super) fn on_primary_disconnected(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.matched = false;
            follower.in_snapshot = false;
            follower.link = LinkState::Silent;
        }
    }

    pub(super) fn on_connect_refused(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.link = LinkState::Refused;
        }
    }

    /// Records that the followed node replied that it is not primary.
    pub(super) fn on_not_primary(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.matched = false;
            follower.link = LinkState::NotPrimary;
            follower.last_message_at = self.now;
        }
    }

    pub(super) fn on_primary_message(&mut self, session: SessionId, message: Message) {
        match message {
            Message::Welcome {
                epoch,
                start,
                attempt,
                leases,
            } if attempt == self.hello_attempt || self.has(Mutant::StaleWelcomeAccepted) => {
                self.on_welcome(session, epoch, start, leases);
            }
            Message::SnapshotFollows { epoch, attempt } if attempt == self.hello_attempt => {
                self.on_snapshot_follows(session, epoch);
            }
            // A reply to an earlier `Hello`: the log may have changed since.
            Message::Welcome { .. } | Message::SnapshotFollows { .. } => self.on_stale_reply(),
            Message::Append {
                epoch,
                previous,
                entries,
                commit,
            } => {
                self.on_append(session, epoch, previous, entries, commit);
            }
            Message::Heartbeat {
                epoch,
                sequence,
                commit,
                stuck,
                age,
            } => {
                self.on_heartbeat(session, epoch, sequence, commit, stuck, age);
            }
            Message::Forward(message) => self.on_forward_reply(&message),
            Message::Reject(RejectReason::ForeignCluster) => {
                self.set_refusal(RefusalReason::RejectedAsForeign);
            }
            Message::Reject(RejectReason::LacksCommitted) => {
                self.primary_lacks_committed(session, Index(0));
            }
            Message::Reject(RejectReason::RolledBack) => {
                self.set_refusal(RefusalReason::RolledBack);
                self.outputs.push(Output::Discard);
            }
            _ => self.outputs.push(Output::Close(session)),
        }
    }

    /// Backs off after a reply that took longer than the resend delay. Each reply is followed by
    /// entries that are then ignored, so on a slow link, resending at the same rate would never
    /// converge.
    fn on_stale_reply(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.hello_at = self.now;
            let doubled = follower.hello_delay.plus(follower.hello_delay);
            follower.hello_delay = doubled.min(HELLO_DELAY_LATE_MAX);
        }
    }

    /// Whether to act on messages of `epoch`: it is the stored epoch, and no later view is being
    /// stored (V2).
    fn follows(&self, epoch: Epoch) -> bool {
        epoch == self.epoch() && self.storing.is_none() && matches!(self.role, Role::Follower(_))
    }

    fn on_welcome(&mut self, session: SessionId, epoch: Epoch, start: Position, leases: Leases) {
        if !self.follows(epoch) {
            return;
        }
        if start.index < self.commit && !self.has(Mutant::TruncateCommitted) {
            self.primary_lacks_committed(session, start.index);
            return;
        }
        if self.log.position_at(start.index) != Some(start) {
            self.outputs.push(Output::Close(session));
            return;
        }
        if start.index < self.log.last().index {
            self.log.truncate_after(start.index);
            self.outputs.push(Output::Truncate(start.index));
        }
        let now = self.now;
        if !self.bars_primacy() {
            self.refusal = None;
        }
        self.on_primary_leases(leases);
        if let Role::Follower(follower) = &mut self.role {
            follower.matched = true;
            follower.grants_leases = leases.asked;
            follower.link = LinkState::Up;
            follower.last_message_at = now;
            // Do not sample the preceding gap as a heartbeat interval.
            follower.detector.record_arrival(now, false);
            follower.detector.reconnected();
        }
        self.acknowledge();
    }

    /// Handles a primary that lacks committed entries, which are never truncated (V6). Either a
    /// volume was rolled back, or their loss was approved. In the second case they are no longer
    /// needed, and this volume is discarded.
    fn primary_lacks_committed(&mut self, session: SessionId, start: Index) {
        let commit = self.commit;
        if let Some(epoch) = self.abandoned_by_approval() {
            self.set_refusal(RefusalReason::HistoryAbandoned { epoch });
            self.outputs.push(Output::Discard);
        } else {
            self.set_refusal(RefusalReason::PrimaryLacksCommitted { start, commit });
            self.outputs.push(Output::Close(session));
        }
    }

    /// The epoch of the data-loss approval that abandoned this log, if any: the whole log predates
    /// that epoch, and this node is not in the complete set.
    fn abandoned_by_approval(&self) -> Option<Epoch> {
        let view = self.view.as_ref()?;
        let loss = view.loss?;
        let before = self.log.last().epoch < loss.epoch && !view.complete.contains(&self.node);
        before.then_some(loss.epoch)
    }

    fn on_snapshot_follows(&mut self, session: SessionId, epoch: Epoch) {
        if !self.follows(epoch) {
            return;
        }
        if let Some(RefusalReason::PrimaryLacksCommitted { start, .. }) = self.refusal {
            // The primary has only released the point of divergence. This node may hold the last
            // copy of the entries that the primary lacks (V6).
            self.primary_lacks_committed(session, start);
            return;
        }
        let now = self.now;
        if let Role::Follower(follower) = &mut self.role {
            follower.in_snapshot = true;
            follower.link = LinkState::Up;
            follower.last_message_at = now;
        }
    }

    fn on_append(
        &mut self,
        session: SessionId,
        epoch: Epoch,
        previous: Position,
        entries: Vec<Entry>,
        commit: Index,
    ) {
        if epoch < self.epoch() && self.has(Mutant::AppendFromLowerEpoch) {
            self.append_of_lower_epoch(session, epoch, previous, entries);
            return;
        }
        if !self.follows(epoch) {
            return;
        }
        let last = self.log.last();
        let now = self.now;
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        if !follower.matched {
            // These entries follow a stale reply; the current reply is queued behind them.
            follower.hello_at = now;
            return;
        }
        if previous != last {
            // The stream has a gap, so reconnect.
            self.outputs.push(Output::Close(session));
            return;
        }
        follower.last_message_at = now;
        follower.detector.record_arrival(now, false);
        follower.link = LinkState::Up;
        follower.primary_commit = follower.primary_commit.max(commit);
        for entry in &entries {
            self.log.append(entry.position);
        }
        if !entries.is_empty() {
            self.outbox.appended(&entries);
            self.outputs.push(Output::Append(entries));
        }
        self.advance_commit();
    }

    /// The faulty behavior of [`Mutant::AppendFromLowerEpoch`].
    fn append_of_lower_epoch(
        &mut self,
        session: SessionId,
        epoch: Epoch,
        previous: Position,
        entries: Vec<Entry>,
    ) {
        let Some(last) = entries.last().map(|entry| entry.position) else {
            return;
        };
        if previous == self.log.last() && last.epoch >= previous.epoch {
            for entry in &entries {
                self.log.append(entry.position);
            }
            self.outputs.push(Output::Append(entries));
            let durable = last.index;
            self.outputs
                .push(Output::Send(session, Message::Ack { epoch, durable }));
        }
    }

    fn on_heartbeat(
        &mut self,
        session: SessionId,
        epoch: Epoch,
        sequence: u64,
        commit: Index,
        stuck: Micros,
        age: Micros,
    ) {
        if epoch < self.epoch() {
            // V2: grant no lease for an epoch below the stored one. Send the newer view instead.
            if let Some(view) = &self.view {
                self.outputs
                    .push(Output::Send(session, Message::ViewIs(view.clone())));
            }
            return;
        }
        let ignored =
            self.storing.is_some() && epoch == self.epoch() && self.has(Mutant::GrantWhileStoring);
        if !self.follows(epoch) && !ignored {
            return;
        }
        let durable = self.log.durable();
        let now = self.now;
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        follower.last_message_at = now;
        follower.detector.record_heartbeat(now);
        follower.stuck = stuck;
        if !follower.matched {
            // Resyncing from a snapshot: the primary is alive, but an unmatched log grants no
            // lease.
            return;
        }
        follower.link = LinkState::Up;
        follower.primary_commit = follower.primary_commit.max(commit);
        let grants_lease = follower.grants_leases && !ignored;
        if self.is_conflicted() {
            return;
        }
        if grants_lease {
            self.record_grant();
        }
        let reply = Message::HeartbeatReply {
            epoch,
            sequence,
            durable,
        };
        self.outputs.push(Output::Send(session, reply));
        self.advance_commit();
        self.record_primary_commit(commit, age);
    }

    /// Takes a commit index that the primary sent outside the log stream.
    pub(super) fn on_commit_notice(&mut self, epoch: Epoch, commit: Index) {
        if self.follows(epoch)
            && let Role::Follower(follower) = &mut self.role
            && follower.matched
        {
            follower.primary_commit = follower.primary_commit.max(commit);
            self.advance_commit();
        }
    }

    /// Sends the durable index to the primary.
    pub(super) fn acknowledge(&mut self) {
        self.advance_commit();
        let epoch = self.epoch();
        let durable = self.log.durable();
        let (Role::Follower(follower), Some(session)) = (&self.role, self.connected) else {
            return;
        };
        if follower.matched && self.storing.is_none() && !self.is_conflicted() {
            // Any data that the disk lost precedes this epoch's opening entry, or the primary would
            // have detected it (V11).
            self.log_confirmed |= self.log.last().epoch == epoch;
            self.outputs
                .push(Output::Send(session, Message::Ack { epoch, durable }));
        }
    }

    /// Commits the entries that the primary has committed and this node has on disk.
    fn advance_commit(&mut self) {
        let Role::Follower(follower) = &self.role else {
            return;
        };
        let commit = follower.primary_commit.min(self.log.durable());
        if follower.matched && commit > self.commit && !self.is_conflicted() {
            self.commit = commit;
            self.outbox.committed(&self.log, commit, &mut self.outputs);
            self.outputs.push(Output::Commit(commit));
        }
    }

    /// Records whether this node has paused reading from its primary because its disk is
    /// backlogged.
    pub fn set_reading_paused(&mut self, reading_paused: bool) {
        self.reading_paused = reading_paused;
    }

    /// Records that part of a message arrived from the primary at `now`. On a slow link, a large
    /// message delays everything behind it. Timing out would only restart the same transfer,
    /// indefinitely.
    pub fn record_partial_message(&mut self, now: Micros) {
        if let Role::Follower(follower) = &mut self.role
            && follower.link == LinkState::Up
        {
            follower.last_message_at = follower.last_message_at.max(now);
            follower.detector.record_arrival(now, false);
        }
    }

    /// Resets the silence timers. Silence that this node caused must neither close the connection
    /// nor mark the primary as lost.
    fn reset_silence_timers(&mut self) {
        let now = self.now;
        if let Role::Follower(follower) = &mut self.role {
            follower.last_message_at = now;
            follower.detector.record_arrival(now, false);
            follower.detector.reconnected();
        }
    }

    pub(super) fn follower_tick(&mut self) {
        if self.reading_paused && self.connected.is_some() {
            self.reset_silence_timers();
            return;
        }
        let now = self.now;
        let timing = self.timing;
        // A restore can pause reading. Closing the connection for that silence would restart the
        // snapshot.
        let session = self.connected.filter(|_| !self.restoring);
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        if follower.link == LinkState::Up
            && now.since(follower.last_message_at) >= timing.silent_after
        {
            follower.link = LinkState::Silent;
            // Reconnect: after a long silence, TCP's own retransmission backoff is just as long.
            self.outputs.extend(session.map(Output::Close));
        }
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        // Resend the `Hello`: the reply may have been lost, or the peer may have become primary.
        let resend = now.since(follower.hello_at) >= follower.hello_delay;
        if let (Some(session), true, false, false) =
            (session, resend, follower.matched, follower.in_snapshot)
        {
            let doubled = follower.hello_delay.plus(follower.hello_delay);
            follower.hello_delay = follower.hello_delay.max(doubled.min(HELLO_DELAY_MAX));
            self.send_hello(session);
        }
    }
}
