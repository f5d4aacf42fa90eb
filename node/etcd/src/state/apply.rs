//! Applies log entries. Each group of entries becomes one engine batch, which includes the position
//! of the last entry.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use standby_core::{Entry, EntryKind, Epoch, NewHistory, Position};
use standby_interface::MachineError;

use super::core::Sweep;
use super::counters;
use super::index::{SweepBounds, Swept};
use super::ledger::{Stored, counting};
use super::responses::Responses;
use super::write::{Group, Head, WriteTxn};
use super::{EtcdState, Outcome, mirror, records, storage, txn, undecodable};
use crate::auth::{Access, AuthStore};
use crate::command::{self, Caller, Command};
use crate::error::{AuthError, EtcdError};
use crate::limits::{
    MAX_LEASE_TTL_S, OPERATIONS_PER_APPLY, PREFETCH_ENTRIES, RESPONSES_PER_APPLY_BYTES,
    SWEEP_KEYS_PER_APPLY, SWEEP_VERSIONS_PER_APPLY,
};
use crate::pb::commandpb::{AuthChange, GrantLease, RevokeLease};
use crate::pb::etcdserverpb::{
    CompactionResponse, LeaseGrantResponse, LeaseRevokeResponse, PutRequest, PutResponse,
    TxnRequest, TxnResponse,
};

/// The changes that end a usual batch: the revision and the applied position.
const META_CHANGES: usize = 2;

/// A command and its caller.
type Decoded = (Command, Option<Caller>);

impl EtcdState {
    /// Applies entries to memory and the engine, stopping once the group reaches a size limit. The
    /// changes are not readable until the group is published.
    pub(super) fn apply_group(
        &mut self,
        entries: &[Entry],
        responses: Responses,
    ) -> Result<(Vec<Outcome>, Group), MachineError> {
        let before = self.head;
        let mut group = Group {
            sink: self.sink.clone(),
            memory: self.shared.memory.clone(),
            ledger: self.shared.ledger.get().cloned(),
            ..Group::default()
        };
        group.batch.changes.reserve(entries.len() + META_CHANGES);
        self.sweep(&mut group)?;
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut responses_bytes = 0;
        let mut operations = 0;
        let mut decoded = VecDeque::new();
        for (at, entry) in entries.iter().enumerate() {
            if decoded.is_empty() {
                if operations >= OPERATIONS_PER_APPLY {
                    break;
                }
                operations += decode_next(&entries[at..], &mut decoded);
                let commands = decoded.iter().flatten().flatten();
                self.prefetch(commands.map(|(command, _)| command), responses, &group);
            }
            let command = decoded.pop_front().flatten().transpose()?;
            let outcome = self.apply_entry(entry, command, responses, &mut group)?;
            responses_bytes += outcome.response_bytes();
            outcomes.push(outcome);
            if responses_bytes >= RESPONSES_PER_APPLY_BYTES || group.is_full() {
                break;
            }
        }
        let batch = &mut group.batch;
        if self.head.revision != before.revision {
            batch.put(
                records::META_REVISION,
                records::encode_number(self.head.revision),
            );
        }
        if self.head.compacted != before.compacted {
            batch.put(
                records::META_COMPACTED,
                records::encode_number(self.head.compacted),
            );
        }
        if group.is_partly_written {
            batch.remove(records::META_PARTIAL);
        }
        batch.put(
            records::META_APPLIED,
            records::encode_position(self.applied),
        );
        self.shared
            .engine
            .write(std::mem::take(batch))
            .map_err(storage)?;
        if group.swept {
            self.shared.record_sweep();
        }
        if self.head.compacted != before.compacted {
            // Start the sweep only now: until the group is published, readers are below the
            // compacted revision.
            self.shared.core.write().sweep = Some(Sweep {
                revision: self.head.compacted,
                after: None,
            });
        }
        Ok((outcomes, group))
    }

    fn apply_entry(
        &mut self,
        entry: &Entry,
        command: Option<Decoded>,
        responses: Responses,
        group: &mut Group,
    ) -> Result<Outcome, MachineError> {
        let position = entry.position;
        assert!(
            position.index == self.applied.index.next() && position.epoch >= self.applied.epoch,
            "entry {position} does not follow {}: entries must be applied exactly once, in order",
            self.applied
        );
        let outcome = match command {
            None => {
                (self.shared.timeline.lock()).mark(self.head.revision, entry.unix_ms());
                self.begin_history(entry, group)?;
                Outcome::Opened
            }
            Some((command, caller)) => {
                // Before `prepare`, which drops reads that need a permission.
                match self.authorize(&command, caller.as_ref()) {
                    Ok(()) => self
                        .run(responses.prepare(command), position, group)
                        .map_err(|error| MachineError::Storage(Box::new(error)))?,
                    Err(refusal) => Outcome::Refused(refusal.into()),
                }
            }
        };
        self.applied = position;
        Ok(outcome)
    }

    /// Starts a new history after data loss, as etcd does when restoring a backup. The revision
    /// jumps above any that clients may have seen, so none is reused, and everything below is
    /// compacted, so no watch or read continues unaware.
    fn begin_history(&mut self, entry: &Entry, group: &mut Group) -> Result<(), MachineError> {
        let Some(history) = new_history(entry)? else {
            return Ok(());
        };
        if history.epoch.0 <= self.shared.history.load(Ordering::Relaxed) {
            return Ok(());
        }
        // Each entry adds at most one revision. Add one more, so that a read at the new revision,
        // and a watch after it, can only belong to the new history.
        let jump = i64::try_from(history.beyond).ok();
        let jumped = jump.and_then(|jump| self.head.revision.checked_add(jump)?.checked_add(1));
        let revision = jumped.ok_or_else(|| {
            let message = format!("a revision jump of {} overflows", history.beyond);
            undecodable(entry.position, message)
        })?;
        group.jumped_to = Some(revision);
        self.head = Head {
            revision,
            compacted: revision,
        };
        let epoch = i64::try_from(history.epoch.0)
            .map_err(|_| undecodable(entry.position, "the epoch exceeds 63 bits"))?;
        let number = records::encode_number(epoch);
        group.batch.put(records::META_HISTORY, number);
        group.history = Some(history.epoch.0);
        Ok(())
    }

    /// Checks the caller's permissions at this point of the log. They may have been revoked since
    /// the request was admitted.
    fn authorize(&self, command: &Command, caller: Option<&Caller>) -> Result<(), AuthError> {
        let store = &*self.auth;
        if !store.enabled {
            return Ok(());
        }
        let core = self.shared.core.read();
        let leases = &core.leases;
        let keys = |id| leases.get(id).map(|lease| &lease.keys);
        Access { store, caller }.command(command, &keys)
    }

    /// Runs one command. Only storage failures are errors; a rejected request is an outcome.
    fn run(
        &mut self,
        command: Command,
        position: Position,
        group: &mut Group,
    ) -> Result<Outcome, EtcdError> {
        let core = self.shared.core.write();
        if core.mirroring.is_some() && !mirror::permits(&command) {
            return Ok(Outcome::Refused(EtcdError::Mirroring));
        }
        if let Some(refusal) = core.alarms.refusal(&command) {
            return Ok(Outcome::Refused(refusal));
        }
        let mut txn = WriteTxn::new(core, &*self.shared.engine, group, self.head);
        let outcome = match command {
            Command::Put(request) => Outcome::Put(put(&mut txn, request)?),
            Command::DeleteRange(request) => {
                let response = txn::delete_range(&mut txn, &request)?;
                Outcome::DeleteRange(txn.respond(response))
            }
            Command::Txn(request) => Outcome::Txn(transaction(&mut txn, request)?),
            Command::RevokeLease(request) => {
                Outcome::RevokeLease(revoke(&mut txn, &request, position.epoch)?)
            }
            Command::GrantLease(request) => {
                Outcome::GrantLease(grant(&mut txn, &request, position.index.0))
            }
            Command::Compact(request) => {
                Outcome::Compact(compact(&mut self.head, request.revision))
            }
            Command::Alarm(request) => {
                Outcome::Alarm(txn.core.alarms.apply(&request, &mut txn.group.batch))
            }
            Command::Mirror(command) => {
                let applied = mirror::apply(&mut txn, &mut self.head, command, position.index.0)?;
                Outcome::Mirrored(applied)
            }
            Command::Sweep(_) => Outcome::Swept,
            Command::Auth(change) => change_auth(&mut self.auth, txn.group, &change)?,
        };
        // A forced cutover raises the head without writing anything.
        self.head.revision = txn.finish().max(self.head.revision);
        Ok(outcome)
    }

    /// Performs a bounded part of a compaction's deletions. No new read can see the deleted
    /// versions, so nodes may do this at different times.
    fn sweep(&self, group: &mut Group) -> Result<(), MachineError> {
        if !self.shared.can_sweep() {
            return Ok(());
        }
        let mut dropped = Vec::new();
        {
            let mut core = self.shared.core.write();
            let Some(Sweep { revision, after }) = core.sweep.take() else {
                return Ok(());
            };
            core.complete_from = core.complete_from.max(revision);
            let bounds = SweepBounds {
                keys: SWEEP_KEYS_PER_APPLY,
                versions: SWEEP_VERSIONS_PER_APPLY,
            };
            let mut freed = Vec::new();
            let on_key = |key: &[u8], versions, memory_bytes: u64| {
                if group.ledger.is_some() {
                    freed.push((key.to_vec(), versions, memory_bytes));
                }
            };
            match core
                .index
                .sweep(revision, after, bounds, &mut dropped, on_key)
            {
                Swept::UpTo(after) => core.sweep = Some(Sweep { revision, after }),
                Swept::All => {
                    let swept = records::encode_number(revision);
                    group.batch.put(records::META_SWEPT, swept);
                    group.swept = true;
                }
            }
            if let Some(ledger) = &group.ledger {
                for (key, versions, memory_bytes) in freed {
                    let disk_bytes =
                        counting::disk_bytes(&*self.shared.engine, &key, &dropped[versions]);
                    let change = Stored {
                        disk_bytes: -disk_bytes.map_err(storage)?,
                        memory_bytes: -memory_bytes.cast_signed(),
                    };
                    ledger.write().book(&key, change);
                }
            }
        }
        counters::COMPACTED.inc_by(dropped.len() as u64);
        for rev in dropped {
            group.batch.remove(records::record_key(rev));
        }
        Ok(())
    }
}

/// Decodes as many of the first `entries` as are prefetched together. An entry without a command
/// becomes `None`. Returns the number of operations in their transactions.
fn decode_next(
    entries: &[Entry],
    decoded: &mut VecDeque<Option<Result<Decoded, MachineError>>>,
) -> usize {
    let decode = |entry: &Entry| {
        let decoded = command::decode_with_caller(entry.payload.clone());
        decoded.map_err(|error| undecodable(entry.position, error.to_string()))
    };
    let mut operations = 0;
    for entry in entries.iter().take(PREFETCH_ENTRIES) {
        let command = (entry.kind == EntryKind::Data).then(|| decode(entry));
        if let Some(Ok((Command::Txn(txn), _))) = &command {
            operations += command::operations(txn);
        }
        decoded.push_back(command);
        if operations >= OPERATIONS_PER_APPLY {
            break;
        }
    }
    operations
}

/// Decodes the new history recorded in an epoch's opening entry, if any.
pub(super) fn new_history(entry: &Entry) -> Result<Option<NewHistory>, MachineError> {
    if entry.kind != EntryKind::Open || entry.payload.is_empty() {
        return Ok(None);
    }
    let history = NewHistory::decode(&entry.payload);
    let unknown = || {
        undecodable(
            entry.position,
            "the epoch's opening entry has a newer format",
        )
    };
    history.map(Some).ok_or_else(unknown)
}

impl Head {
    /// The head of an empty store.
    pub(super) const EMPTY: Self = Self {
        revision: super::core::FIRST_REVISION,
        compacted: super::core::NOT_COMPACTED,
    };

    /// Whether only a write can make another compaction possible.
    pub(super) const fn is_fully_compacted(self) -> bool {
        self.compacted == self.revision
    }
}

/// Separates storage failures (the outer error) from rejected requests (the inner one).
fn split_storage_error<T>(result: Result<T, EtcdError>) -> Run<T> {
    match result {
        Err(error @ EtcdError::Storage(_)) => Err(error),
        result => Ok(result),
    }
}

type Run<T> = Result<Result<T, EtcdError>, EtcdError>;

fn put(txn: &mut WriteTxn<'_>, request: PutRequest) -> Run<PutResponse> {
    if let Err(rejection) = split_storage_error(txn::check_put(txn, &request))? {
        return Ok(Err(rejection));
    }
    let response = txn::put(txn, request)?;
    Ok(txn.respond(response))
}

fn transaction(txn: &mut WriteTxn<'_>, request: TxnRequest) -> Run<TxnResponse> {
    let mut path = txn::path(txn, &request)?;
    if let Err(rejection) = split_storage_error(txn::check(txn, &request, &mut path.clone()))? {
        return Ok(Err(rejection));
    }
    let mut response = txn::run(txn, request, &mut path)?;
    response.header = txn::header(txn.newest());
    Ok(txn.respond(response))
}

/// Deletes the lease and its keys, in key order and in one revision. An expiry takes effect only in
/// the `epoch` in which the lease expired, because it may have been renewed in a later one.
fn revoke(txn: &mut WriteTxn<'_>, request: &RevokeLease, epoch: Epoch) -> Run<LeaseRevokeResponse> {
    let same_epoch = request.epoch == 0 || request.epoch == epoch.0;
    let matches_grant = |index| index == request.granted_index && same_epoch;
    let lease = txn.core.leases.get(request.id);
    let lease = lease.filter(|lease| !request.expired || matches_grant(lease.grant.index));
    if let Some(lease) = lease {
        let keys: Vec<_> = lease.keys.iter().cloned().collect();
        for key in keys {
            txn.delete_range(&key, &[])?;
        }
        txn.remove_lease(request.id);
        counters::LEASES_REVOKED.inc();
        counters::LEASES_EXPIRED.inc_by(request.expired.into());
    } else if !request.expired {
        return Ok(Err(EtcdError::LeaseNotFound));
    }
    let header = txn::header(txn.newest());
    Ok(Ok(LeaseRevokeResponse { header }))
}

fn grant(
    txn: &mut WriteTxn<'_>,
    request: &GrantLease,
    granted_index: u64,
) -> Result<LeaseGrantResponse, EtcdError> {
    let GrantLease { id, ttl_s } = *request;
    if id == 0 {
        return Err(EtcdError::LeaseNotFound);
    }
    if ttl_s > MAX_LEASE_TTL_S {
        return Err(EtcdError::LeaseTtlTooLarge);
    }
    if txn.core.leases.contains(id) {
        return Err(EtcdError::LeaseExists);
    }
    txn.grant_lease(id, ttl_s, granted_index);
    counters::LEASES_GRANTED.inc();
    Ok(LeaseGrantResponse {
        header: txn::header(txn.base()),
        id,
        ttl: ttl_s,
        error: String::new(),
    })
}

fn change_auth(
    store: &mut Arc<AuthStore>,
    group: &mut Group,
    auth: &AuthChange,
) -> Result<Outcome, EtcdError> {
    let change = auth.change.as_ref().expect("decoding requires a change");
    let pairs = match store.plan(change) {
        Ok(pairs) => pairs,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    for (key, value) in pairs {
        let set = Arc::make_mut(store).set(&key, value.as_deref());
        set.map_err(EtcdError::Storage)?;
        // A tiny entry rewrites a whole role.
        group.records_bytes += value.as_ref().map_or(0, bytes::Bytes::len);
        group.batch.changes.push((key, value));
        group.changes_auth = true;
    }
    Ok(Outcome::AuthChanged)
}

fn compact(head: &mut Head, revision: i64) -> Result<CompactionResponse, EtcdError> {
    if revision <= head.compacted {
        return Err(EtcdError::Compacted);
    }
    if revision > head.revision {
        return Err(EtcdError::FutureRevision);
    }
    head.compacted = revision;
    Ok(CompactionResponse {
        header: txn::header(head.revision),
    })
}
