//! Performs the I/O of a [`Vote`](crate::commit::Vote).

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid, Value, record};
use standby_zeo_store::Load;
use tokio::time::Instant;

use super::arguments::Arguments;
use super::draft::{Draft, interleaved_blobs};
use super::writes::{Open, Phase};
use super::{Connection, Outcome, Reply};
use crate::commit::{Conflict, Current, Refusal, Step};
use crate::diagnosis;
use crate::errors::{Failure, refusal_error, serials, transaction_error};
use crate::limits::{BATCH_ITEMS, CONFLICT_OVERHEAD_BYTES, UNRESERVED_BYTES};
use crate::shares::ZeoShares;
use crate::term::Participant;

impl Connection {
    pub(super) async fn vote(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        if !matches!(self.open(args.value(0))?.phase, Phase::Collecting) {
            return Err(transaction_error("the transaction is already voting").into());
        }
        let result = self.start_vote(args.id().clone()).await;
        self.end_if_failed(result)
    }

    /// Continues a queued vote that has been granted the lock.
    pub(super) async fn resume_vote(&mut self) -> Outcome {
        let Some(open) = self.open.as_mut().filter(|open| open.is_waiting()) else {
            return Ok(());
        };
        let Phase::Waiting { id, since } = mem::replace(&mut open.phase, Phase::Collecting) else {
            return Ok(());
        };
        let result = self.run_vote(id.clone(), since).await;
        let result = self.end_if_failed(result);
        self.answer(&id, result)
    }

    fn end_if_failed(&mut self, result: Outcome<Reply>) -> Outcome<Reply> {
        if result.is_err() {
            self.take_open();
        }
        result
    }

    /// Votes, unless the client must first merge an undo.
    async fn start_vote(&mut self, id: Value) -> Outcome<Reply> {
        if self.draft()?.is_uploading() {
            return Err(interleaved_blobs());
        }
        let merges = self.apply_undos().await?;
        if !merges.is_empty() {
            return Ok(Some(Value::List(merges)));
        }
        self.run_vote(id, Instant::now()).await
    }

    /// Takes steps until the vote is answered or queued. `since` is when it asked for the lock.
    async fn run_vote(&mut self, id: Value, mut since: Instant) -> Outcome<Reply> {
        let mut requests = Vec::new();
        loop {
            let delivered = self.delivered;
            let seen = self.seen;
            let (participant, draft) = self.voter()?;
            match participant.advance(&mut draft.vote, &mut draft.transaction, delivered, seen) {
                Ok(Step::Prepare(oids)) => {
                    self.look_up(&oids, true).await?;
                    self.merge_before_lock().await?;
                    self.draft()?.claim_space().await?;
                    since = Instant::now();
                }
                Ok(Step::AwaitLock) => {
                    self.set_phase(Phase::Waiting { id, since });
                    return Ok(None);
                }
                Ok(Step::Locked) => {
                    // This is checked under the lock, because an import may begin while the vote waits.
                    if draft.transaction.tid().is_none() {
                        participant.term.check_open_to_applications()?;
                    }
                    let waited = since.elapsed().as_secs_f64();
                    self.shared.metrics.lock_wait.observe(waited);
                    self.deliver()?;
                }
                Ok(Step::AwaitCommit) => {
                    self.mailbox.wake.notified().await;
                    self.deliver()?;
                }
                Ok(Step::LookUp(oids)) => self.look_up(&oids, false).await?,
                Ok(Step::Merge(conflicts)) => requests = self.resolve(conflicts).await?,
                Ok(Step::Answer(unresolved)) if unresolved.is_empty() => {
                    let mut resolved = mem::take(&mut draft.resolved);
                    resolved.sort_unstable();
                    resolved.dedup();
                    self.set_phase(Phase::Voted);
                    self.link.reply(&id, resolved);
                    return Ok(None);
                }
                Ok(Step::Answer(_)) => return Ok(Some(Value::List(requests))),
                Err(refusal) => return Err(self.refuse(refusal).await),
            }
        }
    }

    /// Looks up the newest revisions that are not known yet. `before_lock` allows writing to the
    /// client, so that invalidations do not pile up during a long lookup.
    async fn look_up(&mut self, pending: &[Oid], before_lock: bool) -> Outcome {
        let shared = Arc::clone(&self.shared);
        for (index, batch) in pending.chunks(BATCH_ITEMS).enumerate() {
            if before_lock && index > 0 {
                self.keep_alive().await?;
            }
            let transaction = &mut self.draft()?.transaction;
            let mut uncached = Vec::new();
            for &oid in batch {
                match shared.reader.cached_revision(oid) {
                    Some(revision) => transaction.set_current(oid, revision.map(Current::from)),
                    None => uncached.push(oid),
                }
            }
            if uncached.is_empty() {
                continue;
            }
            let found = shared.read(move |reader| {
                let newest = |oid| Ok((oid, reader.revision(oid, Tid::MAX)?));
                uncached
                    .into_iter()
                    .map(newest)
                    .collect::<Outcome<Vec<_>>>()
            });
            for (oid, revision) in found.await? {
                transaction.set_current(oid, revision.map(Current::from));
            }
        }
        Ok(())
    }

    /// Sends the published commits in the middle of a long call.
    pub(super) async fn keep_alive(&mut self) -> Outcome {
        self.deliver()?;
        self.flush().await?;
        tokio::task::coop::consume_budget().await;
        Ok(())
    }

    /// Merges what the server can. Returns the requests for the client to merge the rest.
    async fn resolve(&mut self, conflicts: Vec<Conflict>) -> Outcome<Vec<Value>> {
        if conflicts.is_empty() {
            return Ok(Vec::new());
        }
        self.merge_under_lock(&conflicts).await?;
        self.reserve_requests(&conflicts).await?;
        let shared = Arc::clone(&self.shared);
        let draft = self.draft()?;
        let mut requests = MergeRequests::new(&shared.memory.shares);
        draft.merging.clear();
        for conflict in conflicts {
            if draft.transaction.serial(conflict.oid) == Some(conflict.read) {
                if !requests.admits(draft.transaction.record_bytes(conflict.oid)) {
                    draft.transaction.split_merge();
                    continue;
                }
                let new = draft.data(&shared, conflict.oid).await?.unwrap_or_default();
                draft.merging.push((conflict, record::class_name(&new)));
                requests.push(&conflict, new);
            }
            draft.conflicts += 1;
        }
        Ok(requests.values)
    }

    /// Waits for the memory of the requests to merge `conflicts`. Without that, each client in turn could leave
    /// such a reply unread.
    async fn reserve_requests(&mut self, conflicts: &[Conflict]) -> Outcome {
        let bytes_max = MergeRequests::new(&self.shared.memory.shares).bytes_left;
        let transaction = &self.draft()?.transaction;
        let is_open =
            |conflict: &&Conflict| transaction.serial(conflict.oid) == Some(conflict.read);
        let open = conflicts.iter().filter(is_open);
        let sizes = open.map(|conflict| transaction.record_bytes(conflict.oid));
        let bytes = sizes.sum::<usize>().min(bytes_max);
        if bytes > UNRESERVED_BYTES {
            self.flush().await?;
            self.link.output.reserve(bytes).await?;
        }
        Ok(())
    }

    /// Counts a conflict, and names the object's class in the error.
    async fn refuse(&mut self, refusal: Refusal) -> Failure {
        let shared = Arc::clone(&self.shared);
        if matches!(refusal, Refusal::Conflict(_) | Refusal::ReadConflict(_)) {
            shared.metrics.conflicts.inc();
        }
        let data = match (&refusal, self.draft()) {
            (Refusal::Conflict(conflict), Ok(draft)) => {
                draft.data(&shared, conflict.oid).await.ok()
            }
            _ => None,
        };
        let class_name = data.flatten().and_then(|data| record::class_name(&data));
        match refusal {
            Refusal::Conflict(conflict) => {
                diagnosis::conflict(&self.source, "write", conflict, class_name.as_deref());
            }
            Refusal::ReadConflict(conflict) => {
                // The commit lock is held, so the class is looked up only if that needs no disk read.
                let class = match shared
                    .reader
                    .try_load_before(conflict.oid, Tid::MAX, Tid::MAX)
                {
                    Some(Load::Found { data, .. }) => record::class_name(&data),
                    _ => None,
                };
                diagnosis::conflict(&self.source, "read", conflict, class.as_deref());
            }
            _ => {}
        }
        refusal_error(refusal, class_name).into()
    }

    pub(super) fn voter(&mut self) -> Outcome<(&Participant, &mut Draft)> {
        let voter = self
            .participant
            .as_ref()
            .zip(self.open.as_mut().and_then(Open::draft));
        Ok(voter.ok_or_else(|| transaction_error("no transaction is open"))?)
    }

    fn set_phase(&mut self, phase: Phase) {
        if let Some(open) = &mut self.open {
            open.phase = phase;
        }
    }
}

/// The merges that one vote asks of the client. Those that do not fit the memory are left to its next vote.
pub(super) struct MergeRequests {
    pub(super) values: Vec<Value>,
    bytes_left: usize,
}

impl MergeRequests {
    pub(super) fn new(shares: &ZeoShares) -> Self {
        Self {
            values: Vec::new(),
            bytes_left: usize::try_from(shares.replies).unwrap_or(usize::MAX),
        }
    }

    /// Whether a record of this size fits. The first one always does.
    pub(super) fn admits(&self, record_bytes: usize) -> bool {
        self.values.is_empty() || record_bytes + CONFLICT_OVERHEAD_BYTES <= self.bytes_left
    }

    /// Asks the client to merge `data`, which is based on the read revision, with the committed one.
    pub(super) fn push(&mut self, conflict: &Conflict, data: Bytes) {
        let bytes = data.len() + CONFLICT_OVERHEAD_BYTES;
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.values.push(Value::dict([
            ("oid", conflict.oid.into()),
            ("serials", serials(conflict)),
            ("data", data.into()),
        ]));
    }
}
