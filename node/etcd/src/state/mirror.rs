//! Applies a mirror's commands. Each names the state that it continues, so one that is repeated,
//! delayed or sent by a second mirror has no effect.

use std::collections::{HashMap, HashSet};

use prost::Message as _;
use standby_core::{Entry, Position};
use standby_interface::{MachineError, StateMachine as _};
use standby_store::engine::{Batch, Engine};

use super::write::{Head, WriteTxn};
use super::{EtcdState, Outcome, records, storage, undecodable};
use crate::command::{self, Command};
use crate::error::EtcdError;
use crate::limits::{MAX_LEASE_TTL_S, MIN_LEASE_TTL_S, PLACEHOLDER_LEASE_TTL_S};
use crate::pb::commandpb::auth_change::Change;
use crate::pb::mirrorpb::mirror::Step;
use crate::pb::mirrorpb::{Mirror, Mirroring, Revision, Stage, Transition};

/// The error says how a command contradicts the state, which it has not changed.
type Checked = Result<(), String>;

impl Mirroring {
    /// How far the cutover is.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.last
            .as_ref()
            .map_or(Stage::Following, Transition::stage)
    }

    /// The sequence number that the next transition must have.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.sequence) + 1
    }
}

impl EtcdState {
    /// Applies revisions of the source to an imported state that has no log yet, and that will
    /// follow the source after its rebase. The inner error describes how a revision contradicts the
    /// state.
    ///
    /// # Errors
    /// If the engine fails.
    pub fn apply_revisions(&mut self, revisions: Vec<Revision>) -> Result<Checked, MachineError> {
        self.shared
            .core
            .write()
            .mirroring
            .clone_from(&self.to_follow);
        let mut position = self.applied;
        let entries = revisions.into_iter().map(|revision| {
            let step = Some(Step::Revision(revision));
            position.index = position.index.next();
            Entry::data(position, command::encode(Command::Mirror(Mirror { step })))
        });
        let entries: Vec<_> = entries.collect();
        let mut rest = &entries[..];
        while !rest.is_empty() {
            for outcome in self.apply(rest)? {
                rest = &rest[1..];
                if let Outcome::Mirrored(Err(mismatch)) = outcome {
                    return Ok(Err(mismatch));
                }
            }
        }
        Ok(Ok(()))
    }
}

pub(super) fn load(engine: &dyn Engine) -> Result<Option<Mirroring>, MachineError> {
    let stored = engine.get(records::META_MIRROR).map_err(storage)?;
    let damaged = |error| undecodable(Position::START, format!("the mirror's record: {error}"));
    stored.map(Mirroring::decode).transpose().map_err(damaged)
}

pub(super) fn store(mirroring: Option<&Mirroring>, batch: &mut Batch) {
    let value = mirroring.map(|mirroring| mirroring.encode_to_vec().into());
    batch.changes.push((records::META_MIRROR.into(), value));
}

/// Whether a state that follows another etcd takes `command`. No client can send these.
pub(super) fn permits(command: &Command) -> bool {
    match command {
        Command::Mirror(_) | Command::Sweep(_) => true,
        Command::Auth(auth) => matches!(
            auth.change,
            Some(Change::ManageRoot(_) | Change::SetTokenKey(_))
        ),
        _ => false,
    }
}

/// Applies the command of the entry `index`. The outer error is a storage failure.
pub(super) fn apply(
    txn: &mut WriteTxn<'_>,
    head: &mut Head,
    command: Mirror,
    index: u64,
) -> Result<Checked, EtcdError> {
    let Some(mirroring) = &txn.core.mirroring else {
        return Ok(Ok(()));
    };
    let is_frozen = mirroring.stage() == Stage::Frozen;
    match command.step {
        Some(Step::Revision(next)) if next.revision == head.revision + 1 && !is_frozen => {
            if let Err(mismatch) = check_versions(txn, &next) {
                return Ok(Err(mismatch));
            }
            write_revision(txn, next, index)?;
        }
        Some(Step::Compact(revision)) if revision <= head.revision => {
            head.compacted = head.compacted.max(revision);
        }
        Some(Step::Transition(next)) if next.sequence == mirroring.next_sequence() => {
            let mirroring = mirroring.clone();
            return Ok(transition(txn, mirroring, next, index));
        }
        // Clients may have seen revisions that the copy lacks, so none of those is used again.
        Some(Step::Force(revision)) => {
            head.revision = revision.max(head.revision + 1);
            txn.group.jumped_to = Some(head.revision);
            head.compacted = head.revision;
            txn.core.mirroring = None;
            store(None, &mut txn.group.batch);
        }
        _ => {}
    }
    Ok(Ok(()))
}

/// Checks that each change gets the version here that it has in the source.
fn check_versions(txn: &WriteTxn<'_>, next: &Revision) -> Checked {
    // A transaction can change a key twice.
    let mut changed = HashMap::new();
    for kv in &next.changes {
        let after = (!records::is_tombstone(kv)).then_some((kv.create_revision, kv.version));
        let before = changed.insert(&kv.key[..], after).unwrap_or_else(|| {
            let located = txn.core.index.get(&kv.key, txn.base());
            located.map(|located| (located.created, located.version))
        });
        let (created, version) = before.unwrap_or((next.revision, 0));
        let follows = after.map_or(before.is_some(), |found| found == (created, version + 1));
        if kv.key.is_empty() || !follows {
            return Err(format!(
                "revision {} gives a key version {}, which does not follow its version {version} in \
                 the copy",
                next.revision, kv.version
            ));
        }
    }
    Ok(())
}

/// A watch shows neither grants nor revocations, so a lease exists here for as long as it has keys.
fn write_revision(txn: &mut WriteTxn<'_>, next: Revision, index: u64) -> Result<(), EtcdError> {
    for kv in next.changes {
        let former = txn.core.leases.of_key(&kv.key);
        if records::is_tombstone(&kv) {
            txn.delete_range(&kv.key, &[])?;
        } else {
            if kv.lease != 0 && !txn.core.leases.contains(kv.lease) {
                txn.grant_lease(kv.lease, PLACEHOLDER_LEASE_TTL_S, index);
            }
            txn.put(&kv.key, kv.value, kv.lease)?;
        }
        if let Some(id) = former.filter(|id| !has_keys(txn, *id)) {
            txn.remove_lease(id);
        }
    }
    Ok(())
}

fn has_keys(txn: &WriteTxn<'_>, lease: i64) -> bool {
    txn.core
        .leases
        .get(lease)
        .is_some_and(|lease| !lease.keys.is_empty())
}

fn transition(
    txn: &mut WriteTxn<'_>,
    mut mirroring: Mirroring,
    mut next: Transition,
    index: u64,
) -> Checked {
    use Stage::{Finished, Following, Freezing, Frozen, Thawing};
    match (mirroring.stage(), next.stage()) {
        (Following, Freezing) => mirroring.alarm_id = mirroring.alarm_id.wrapping_add(1),
        (Freezing, Frozen) => seal(txn, &next, index)?,
        (Frozen, Finished) | (Freezing | Frozen, Thawing) | (Following | Thawing, Following) => {}
        (from, to) => return Err(format!("a cutover cannot go from {from:?} to {to:?}")),
    }
    next.leases = Vec::new();
    mirroring.last = Some(next);
    txn.core.mirroring = Some(mirroring).filter(|mirroring| mirroring.stage() != Finished);
    store(txn.core.mirroring.as_ref(), &mut txn.group.batch);
    Ok(())
}

/// Checks that the copy is complete, and replaces its leases with the source's.
fn seal(txn: &mut WriteTxn<'_>, source: &Transition, index: u64) -> Checked {
    let revision = txn.base();
    let keys = txn.core.index.existing();
    if (revision, keys) != (source.revision, source.keys) {
        return Err(format!(
            "the source has {} keys at revision {}, but the copy has {keys} at revision {revision}",
            source.keys, source.revision
        ));
    }
    let listed: HashSet<_> = source.leases.iter().map(|lease| lease.id).collect();
    let ids = txn.core.leases.iter().map(|(id, _)| id);
    let revoked: Vec<_> = ids.filter(|id| !listed.contains(id)).collect();
    if let Some(id) = revoked.iter().filter(|id| has_keys(txn, **id)).min() {
        return Err(format!(
            "keys have the lease {id:x}, which the source does not list"
        ));
    }
    for id in revoked {
        txn.remove_lease(id);
    }
    for lease in source.leases.iter().filter(|lease| lease.id != 0) {
        txn.grant_lease(
            lease.id,
            lease.ttl_s.clamp(MIN_LEASE_TTL_S, MAX_LEASE_TTL_S),
            index,
        );
    }
    Ok(())
}
