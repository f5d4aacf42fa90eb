//! The writes of one primary, mirroring `node/zeo/src/{term,connection}`: a shell around the real
//! commit core and garbage collector. What is a task there is polled here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use standby_zeo::commit::{
    ClientId, Conflict, Coordinator, Current, Step, Transaction, Vote, Voter,
};
use standby_zeo::limits::QUIESCE_TIMEOUT;
use standby_zeo::pack::{Collector, PackError};
use standby_zeo_protocol::{Oid, Tid, record};
use standby_zeo_store::limits::PIECE_BYTES;
use standby_zeo_store::{Command, Committed, Metadata, Reader, StageId, StoreError};

use super::application::Write;
use super::messages::{ConnectionId, Response};
use super::model::Intent;
use crate::mutant::ZeoMutant;

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(2);
const OIDS_PER_CALL: u64 = 8;
/// The pack's place in the lock's queue. Connection IDs start at 1.
const PACK: ClientId = ClientId(0);

/// The clocks of the node's host.
#[derive(Clone, Copy)]
pub struct Now {
    pub monotonic: Duration,
    pub unix: f64,
}

/// An open transaction.
struct Draft {
    transaction: Transaction,
    /// What the client wrote, for the oracle.
    writes: Vec<Write>,
    vote: Vote,
    voting: bool,
    /// Published commits. They are delivered as late as the vote allows, which is the hardest case.
    undelivered: Vec<Committed>,
    delivered: Tid,
}

struct Pack {
    tid: Tid,
    collector: Collector,
    /// The search has caught up once, so the pack waits for the lock.
    searched: bool,
}

/// What the node must do for a term.
#[derive(Default)]
pub struct Effects {
    pub commands: Vec<(Command, Option<Intent>)>,
    pub responses: Vec<(ConnectionId, Response)>,
    /// Events for the report.
    pub counted: Vec<&'static str>,
}

pub struct Term {
    reader: Reader,
    coordinator: Coordinator,
    mutant: Option<ZeoMutant>,
    drafts: BTreeMap<ConnectionId, Draft>,
    waiting_for_oids: BTreeSet<ConnectionId>,
    /// The client of each commit that is submitted but not applied.
    finishing: BTreeMap<Tid, ConnectionId>,
    /// The last commit that was passed to the connections.
    published: Tid,
    /// When the lock was paused for a step-down.
    paused: Option<Duration>,
    pack: Option<Pack>,
    stages: u64,
    /// Clients are served once this tid is applied.
    first: Tid,
    /// The number of commands that are submitted but not applied.
    pub unapplied: usize,
    pub effects: Effects,
}

impl Term {
    /// Starts a term whose `BeginTerm` is applied.
    pub fn new(reader: Reader, now: Now, mutant: Option<ZeoMutant>) -> Result<Self, StoreError> {
        let info = reader.info();
        let mut next_oid = info.next_oid;
        if mutant == Some(ZeoMutant::ReservedOidsForgotten) {
            next_oid = Oid::ROOT;
            while let Some((oid, _)) = reader.next_object(next_oid, Tid::MAX)? {
                next_oid = oid.next();
            }
        }
        let mut term = Self {
            reader,
            coordinator: Coordinator::new(info.last, next_oid, TRANSACTION_TIMEOUT),
            mutant,
            drafts: BTreeMap::new(),
            waiting_for_oids: BTreeSet::new(),
            finishing: BTreeMap::new(),
            published: info.last,
            paused: None,
            pack: None,
            stages: 0,
            first: info.last,
            unapplied: 0,
            effects: Effects::default(),
        };
        if info.new_history {
            let commit = term.coordinator.begin_history(info.history.0 > 0, now.unix);
            term.first = commit.tid;
            term.submit(
                Command::Commit(commit),
                Some(Intent::Commit(term.first, Vec::new())),
            );
        }
        Ok(term)
    }

    pub fn serves(&self) -> bool {
        self.reader.last_tid() >= self.first
    }

    /// Queues a commit for the open transactions, and returns the client that made it.
    pub fn publish(&mut self, commit: &Committed) -> Option<ConnectionId> {
        self.published = commit.tid;
        for draft in self.drafts.values_mut() {
            draft.undelivered.push(commit.clone());
        }
        self.finishing.remove(&commit.tid)
    }

    /// Stops granting the lock, before a step-down.
    pub fn pause(&mut self, now: Now) {
        self.coordinator.lock.pause();
        self.paused.get_or_insert(now.monotonic);
    }

    /// Whether the lock is held or a commit is unanswered.
    pub fn is_busy(&self) -> bool {
        self.coordinator.lock.holder().is_some() || !self.finishing.is_empty()
    }

    /// The replica ignores a step-down if its epoch has changed meanwhile. Only a new term then
    /// grants the lock again.
    pub fn step_down_is_overdue(&self, now: Now) -> bool {
        self.paused
            .is_some_and(|since| since + QUIESCE_TIMEOUT <= now.monotonic)
    }

    fn submit(&mut self, command: Command, intent: Option<Intent>) {
        self.unapplied += 1;
        self.effects.commands.push((command, intent));
    }

    fn respond(&mut self, id: ConnectionId, response: Response) {
        self.effects.responses.push((id, response));
    }

    fn new_stage(&mut self) -> StageId {
        self.stages += 1;
        StageId(self.stages)
    }

    pub fn request_oids(&mut self, id: ConnectionId) {
        self.waiting_for_oids.insert(id);
    }

    pub fn store(&mut self, id: ConnectionId, writes: Vec<Write>) {
        let mut draft = self.drafts.remove(&id).unwrap_or_else(|| {
            let metadata = Metadata {
                status: b' ',
                user: Bytes::from_static(b"sim"),
                description: Bytes::new(),
                extension: Bytes::new(),
            };
            Draft {
                transaction: Transaction::new(metadata, None, self.new_stage()),
                writes: Vec::new(),
                vote: Vote::mutated(self.mutant.and_then(ZeoMutant::for_votes)),
                voting: false,
                undelivered: Vec::new(),
                delivered: self.published,
            }
        });
        for write in writes {
            let oid = write.oid;
            let serial = write.serial;
            let data = write.object.encode();
            let stored = match write.object.blob() {
                Some(content) => {
                    let stage = self.stage_blob(&content);
                    draft.transaction.store_blob(oid, serial, data, stage)
                }
                None => draft.transaction.store(oid, serial, data),
            };
            stored.expect("the write is within the limits");
            while let Some(piece) = draft.transaction.take_piece(PIECE_BYTES) {
                self.submit(piece, None);
            }
            draft.writes.retain(|earlier| earlier.oid != oid);
            draft.writes.push(write);
        }
        self.drafts.insert(id, draft);
        self.respond(id, Response::Stored);
    }

    fn stage_blob(&mut self, content: &Bytes) -> StageId {
        let stage = self.new_stage();
        for piece in content.chunks(PIECE_BYTES) {
            let bytes = content.slice_ref(piece);
            self.submit(Command::Piece { stage, bytes }, None);
        }
        stage
    }

    pub fn vote(&mut self, id: ConnectionId) {
        self.drafts.get_mut(&id).expect("it has stored").voting = true;
    }

    pub fn finish(&mut self, id: ConnectionId, now: Now) {
        let draft = self.drafts.get_mut(&id).expect("it has voted");
        let commit = self
            .coordinator
            .finish(ClientId(id), &mut draft.transaction, now.unix);
        let Some(commit) = commit else {
            return self.abort(id, now);
        };
        let tid = commit.tid;
        let writes = std::mem::take(&mut draft.writes);
        let counted = &mut self.effects.counted;
        counted.extend(commit.stage.map(|_| "stagedCommits"));
        counted.extend((!self.finishing.is_empty()).then_some("pipelinedCommits"));
        self.submit(Command::Commit(commit), Some(Intent::Commit(tid, writes)));
        self.forget(id, now);
        self.finishing.insert(tid, id);
        if self.mutant == Some(ZeoMutant::FinishBeforeCommit) {
            self.respond(id, Response::Finished(tid));
            self.respond(id, Response::Closed);
        }
    }

    pub fn abort(&mut self, id: ConnectionId, now: Now) {
        self.forget(id, now);
        self.respond(id, Response::Aborted);
    }

    /// Drops a client's transaction and releases its lock.
    pub fn forget(&mut self, id: ConnectionId, now: Now) {
        self.waiting_for_oids.remove(&id);
        self.coordinator.lock.release(ClientId(id), now.monotonic);
        if let Some(mut draft) = self.drafts.remove(&id) {
            for command in draft.transaction.abort() {
                self.submit(command, None);
            }
        }
    }

    /// Continues everything that waits for the lock, for a deadline or for an applied command.
    /// Returns a client whose transaction has timed out.
    pub fn poll(&mut self, now: Now) -> Result<Option<ConnectionId>, PackError> {
        let expired = self.coordinator.lock.expire(now.monotonic);
        for id in self.waiting_for_oids.clone() {
            self.allocate(id);
        }
        // Each vote that fails passes the lock on.
        loop {
            let before = (self.drafts.len(), self.pack.is_some());
            let voting = self.drafts.iter().filter(|(_, draft)| draft.voting);
            for id in voting.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.continue_vote(id, now)?;
            }
            self.finish_pack(now)?;
            if before == (self.drafts.len(), self.pack.is_some()) {
                return Ok(expired.timed_out.map(|client| client.0));
            }
        }
    }

    fn allocate(&mut self, id: ConnectionId) {
        let reserved = self.reader.info().next_oid;
        let allocation = self.coordinator.allocate(OIDS_PER_CALL, reserved);
        if let Some(command) = allocation.reserve {
            self.submit(command, None);
        }
        if let Some(oids) = allocation.oids {
            self.waiting_for_oids.remove(&id);
            self.respond(id, Response::Oids(oids.map(Oid).collect()));
        }
    }

    fn continue_vote(&mut self, id: ConnectionId, now: Now) -> Result<(), StoreError> {
        let draft = self.drafts.get_mut(&id).expect("it is voting");
        loop {
            let voter = Voter {
                client: ClientId(id),
                delivered: draft.delivered,
                seen: draft.delivered,
            };
            let coordinator = (&mut self.coordinator, now.monotonic);
            match draft
                .vote
                .advance(&mut draft.transaction, voter, || coordinator)
            {
                Ok(Step::Prepare(oids)) => draft.look_up(&self.reader, oids)?,
                Ok(Step::AwaitLock) => break,
                Ok(Step::AwaitCommit) if draft.undelivered.is_empty() => break,
                Ok(Step::Locked | Step::AwaitCommit) => draft.deliver(),
                Ok(Step::LookUp(oids)) => {
                    let repeated = oids.iter().map(|_| "lookupsRepeated");
                    self.effects.counted.extend(repeated);
                    draft.look_up(&self.reader, oids)?;
                }
                Ok(Step::Merge(conflicts)) => {
                    for conflict in conflicts {
                        if draft.merge(&self.reader, &conflict)? {
                            self.effects.counted.push("conflictsResolvedByServer");
                        }
                    }
                }
                Ok(Step::Answer(unresolved)) => {
                    draft.voting = false;
                    let conflicts = unresolved.iter().map(|one| (one.oid, one.committed));
                    self.respond(id, Response::Voted(conflicts.collect()));
                    break;
                }
                Err(_) => {
                    self.abort(id, now);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Starts a pack to `tid`, unless one is running.
    pub fn start_pack(&mut self, tid: Tid) -> Result<(), PackError> {
        let info = self.reader.info();
        if self.pack.is_none() && self.unapplied == 0 && !info.compacting && tid >= info.packed {
            self.pack = Some(Pack {
                tid,
                collector: Collector::new(self.reader.clone(), tid, true)?,
                searched: false,
            });
        }
        Ok(())
    }

    /// Searches for garbage without the lock.
    pub fn advance_pack(&mut self, steps: usize) -> Result<(), PackError> {
        if let Some(pack) = self.pack.as_mut().filter(|pack| !pack.searched) {
            pack.searched = pack.collector.advance(steps)?;
        }
        Ok(())
    }

    fn finish_pack(&mut self, now: Now) -> Result<(), PackError> {
        let ready = |pack: &mut Pack| {
            pack.searched
                && self.coordinator.lock.acquire(PACK, now.monotonic)
                && self.unapplied == 0
        };
        let Some(Pack {
            tid, mut collector, ..
        }) = self.pack.take_if(ready)
        else {
            return Ok(());
        };
        collector.advance(usize::MAX)?;
        let command = self.coordinator.pack(tid);
        self.submit(command, Some(Intent::Pack(tid)));
        while let Some(Command::Garbage { oids }) = collector.take_garbage() {
            let intent = Intent::Garbage(oids.clone());
            self.submit(Command::Garbage { oids }, Some(intent));
        }
        self.coordinator.lock.release(PACK, now.monotonic);
        Ok(())
    }
}

impl Draft {
    fn deliver(&mut self) {
        for commit in self.undelivered.drain(..) {
            self.vote.deliver(&mut self.transaction, &commit.oids);
            self.delivered = commit.tid;
        }
    }

    fn look_up(&mut self, reader: &Reader, oids: Vec<Oid>) -> Result<(), StoreError> {
        for oid in oids {
            let cached = reader.cached_revision(oid);
            let newest = cached.map_or_else(|| reader.revision(oid, Tid::MAX), Ok)?;
            self.transaction.set_current(oid, newest.map(Current::from));
        }
        Ok(())
    }

    /// Returns whether the conflict was on a counter, and is resolved.
    fn merge(&mut self, reader: &Reader, conflict: &Conflict) -> Result<bool, StoreError> {
        let data = |tid| reader.record(conflict.oid, tid).map(|record| record?.data);
        let (Some(old), Some(committed)) = (data(conflict.read)?, data(conflict.committed)?) else {
            return Ok(false);
        };
        let new = self.writes.iter().find(|write| write.oid == conflict.oid);
        let new = new.expect("only writes conflict").object.encode();
        let merged = record::resolve_length(&old, &committed, &new);
        Ok(merged.is_some_and(|merged| self.transaction.store_merged(conflict, merged).is_ok()))
    }
}
