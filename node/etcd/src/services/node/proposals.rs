//! Proposes commands and waits for read barriers, and maps their failures to errors for clients.

use std::mem::DropGuard;
use std::sync::atomic::Ordering;

use standby_interface::{ReplicationError, Role};
use tonic::Status;

use super::{Node, outcome_mismatch};
use crate::command::{self, Caller, Command};
use crate::error::EtcdError;
use crate::services::validate;
use crate::state::Outcome;

impl Node {
    /// Reserves the disk space for the command's deletions, if it has any, until the result is dropped.
    fn reserve_tombstones(
        &self,
        command: &Command,
    ) -> Result<Option<impl Sized + use<'_>>, EtcdError> {
        let view = self.view();
        let Some(tombstones) = view.tombstones(command, || view.free_disk_bytes()) else {
            return Ok(None);
        };
        let (total, bytes) = (&self.shared.tombstones_bytes, tombstones.bytes);
        let other_bytes = total.fetch_add(bytes, Ordering::Relaxed);
        let reserved = DropGuard::new(total, move |total| {
            total.fetch_sub(bytes, Ordering::Relaxed);
        });
        if !tombstones.fit_beside(other_bytes) {
            return Err(EtcdError::NoSpaceToDelete);
        }
        Ok(Some(reserved))
    }

    /// Whether a switchover is in progress. A request that sees one was admitted before the proxy
    /// began to hold requests, so it must be forwarded like a request of the HA port.
    fn is_switching_over(&self) -> bool {
        self.switchover.as_ref().is_some_and(|check| check())
    }

    /// Whether barriers and proposals may go to another node, so that this one's state may lag.
    pub(in crate::services) fn may_forward(&self) -> bool {
        self.forwards() || self.is_switching_over()
    }

    /// Like [`Self::check_primary`], for a call that needs only barriers and proposals. It may get here
    /// after a switchover has made this node a follower, and those then reach the new primary.
    pub(in crate::services) fn check_reaches_primary(&self) -> Result<(), EtcdError> {
        match self.check_primary() {
            Err(_) if self.is_switching_over() => Ok(()),
            checked => checked,
        }
    }

    /// Proposes a command without a caller and waits for its outcome.
    pub async fn write(&self, command: Command) -> Result<Outcome, EtcdError> {
        self.write_as(command, None).await
    }

    /// Proposes a command on behalf of `caller` and waits for its outcome.
    pub async fn write_as(
        &self,
        command: Command,
        caller: Option<Caller>,
    ) -> Result<Outcome, EtcdError> {
        let frees_space = command::frees_space(&command);
        let deletion = self.reserve_tombstones(&command)?;
        let only_deletes = frees_space && deletion.is_some();
        let nests = matches!(&command, Command::Txn(txn) if validate::nests(txn));
        let payload = command::encode_as(command, caller);
        if payload.len() > self.limits().bytes {
            return Err(EtcdError::RequestTooLarge);
        }
        // An undecodable entry would crash every node that applies it, on every start.
        if nests && command::decode(payload.clone()).is_err() {
            return Err(EtcdError::TxnTooDeep);
        }
        let log = self.replication();
        let proposed = if self.forwards() {
            log.propose_anywhere(payload, frees_space).await
        } else {
            match log.propose(payload.clone(), frees_space).await {
                // Nothing was written, so the command still takes effect at most once.
                Err(ReplicationError::NotPrimary) if self.is_switching_over() => {
                    log.propose_anywhere(payload, frees_space).await
                }
                proposed => proposed,
            }
        };
        match proposed {
            Ok((_, Outcome::Refused(refusal))) => Err(refusal),
            Ok((_, outcome)) => Ok(outcome),
            // The entry may still commit, so the error must not imply that nothing happened.
            Err(ReplicationError::Timeout { .. }) => Err(EtcdError::Timeout),
            Err(ReplicationError::DiskFull { .. }) if only_deletes => {
                Err(EtcdError::NoSpaceToDelete)
            }
            Err(error) => Err(self.client_error(error)),
        }
    }

    /// Compacts the history before `revision`. Old versions are deleted incrementally.
    pub async fn compact(&self, revision: i64) -> Result<(), Status> {
        self.compact_as(revision, None).await
    }

    pub(in crate::services) async fn compact_as(
        &self,
        revision: i64,
        caller: Option<Caller>,
    ) -> Result<(), Status> {
        match self.write_as(command::compact(revision), caller).await? {
            Outcome::Compact(response) => Ok(response.map(drop)?),
            outcome => Err(outcome_mismatch(&outcome)),
        }
    }

    /// Waits until reads are linearizable (V5).
    pub async fn barrier(&self) -> Result<(), EtcdError> {
        let log = self.replication();
        let passed = if self.forwards() {
            log.read_barrier_anywhere().await
        } else {
            match log.read_barrier().await {
                Err(ReplicationError::NotPrimary | ReplicationError::RoleLost)
                    if self.is_switching_over() =>
                {
                    log.read_barrier_anywhere().await
                }
                passed => passed,
            }
        };
        passed.map_err(|error| self.client_error(error))
    }

    /// Waits for proof that this node is the primary, which no other node can give.
    pub(in crate::services) async fn primacy_barrier(&self) -> Result<(), EtcdError> {
        let passed = self.replication().read_barrier().await;
        passed.map_err(|error| self.client_error(error))
    }

    fn client_error(&self, error: ReplicationError) -> EtcdError {
        match (&error, self.role().role) {
            // The request timed out waiting for a view that can acknowledge or for proof of
            // primacy, or arrived between two primaries. To a client, the cluster has no leader.
            (ReplicationError::Timeout { .. }, Role::PrimaryWaiting | Role::SteppedDown)
            | (ReplicationError::NotPrimary, Role::SteppedDown | Role::Unassigned) => {
                EtcdError::NoLeader
            }
            _ => error.into(),
        }
    }
}
