//! Decides what a caller may do.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::declared::COMPACTION_KEY;
use super::ranges::KeySet;
use super::store::AuthStore;
use crate::command::{Caller, Command};
use crate::error::AuthError;
use crate::pb::commandpb::auth_change::Change;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};

type Checked = Result<(), AuthError>;

/// Returns the keys that are attached to a lease.
type LeaseKeys<'a> = dyn Fn(i64) -> Option<&'a BTreeSet<Bytes>> + 'a;

/// What is done with a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Permission {
    Read,
    Write,
}

/// A caller's rights in one auth state. Everything is permitted while auth is off.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    pub store: &'a AuthStore,
    /// `None` for an anonymous client, and for the node itself.
    pub caller: Option<&'a Caller>,
}

impl<'a> Access<'a> {
    fn caller(self) -> Result<&'a Caller, AuthError> {
        let named = self.caller.filter(|caller| !caller.user.is_empty());
        named.ok_or(AuthError::UserEmpty)
    }

    /// Requires any identity.
    pub fn identified(self) -> Checked {
        if self.store.enabled {
            self.caller()?;
        }
        Ok(())
    }

    /// Requires a user that exists. A certificate can outlive its user, and can carry any name. Log
    /// entries are not checked with this rule, so that old entries apply as they always did.
    pub fn existing_user(self) -> Checked {
        permit(!self.store.enabled || self.store.users.contains_key(&self.caller()?.user))
    }

    /// Requires the root role.
    pub fn admin(self) -> Checked {
        if !self.store.enabled {
            return Ok(());
        }
        let user = self.store.users.get(&self.caller()?.user);
        permit(user.ok_or(AuthError::UserNotFound)?.is_root)
    }

    /// Requires a declared kube-apiserver.
    pub fn api_server(self) -> Checked {
        permit(self.store.is_declared(&self.caller()?.user) && self.admin().is_err())?;
        self.range(Permission::Write, COMPACTION_KEY, &[])
    }

    /// Requires the root role, or to be the user `name`.
    pub fn get_user(self, name: &str) -> Checked {
        if self.caller().is_ok_and(|caller| caller.user == name) {
            return Ok(());
        }
        self.admin()
    }

    /// Requires the root role, or the role `name`.
    pub fn get_role(self, name: &str) -> Checked {
        let user = self
            .caller
            .and_then(|caller| self.store.users.get(&caller.user));
        if user.is_some_and(|user| user.has_role(name)) {
            return Ok(());
        }
        self.admin()
    }

    /// The keys on which the caller has `permission`; `None` for all.
    fn permitted(self, permission: Permission) -> Result<Option<&'a KeySet>, AuthError> {
        if !self.store.enabled {
            return Ok(None);
        }
        let caller = self.caller()?;
        if caller
            .token_revision
            .is_some_and(|revision| revision < self.store.revision)
        {
            return Err(AuthError::OldRevision);
        }
        let user = self.store.users.get(&caller.user);
        let user = user.ok_or(AuthError::PermissionDenied)?;
        Ok((!user.is_root).then_some(match permission {
            Permission::Read => &user.readable,
            Permission::Write => &user.writable,
        }))
    }

    /// Requires `permission` on the whole range.
    pub fn range(self, permission: Permission, key: &[u8], range_end: &[u8]) -> Checked {
        let keys = self.permitted(permission)?;
        permit(keys.is_none_or(|keys| keys.covers(key, range_end)))
    }

    /// Requires `permission` on each of a lease's `keys`.
    pub fn keys(self, permission: Permission, keys: &BTreeSet<Bytes>) -> Checked {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return Ok(());
        };
        if self.admin().is_ok() {
            return Ok(());
        }
        permit(self.permitted(permission)?.is_none_or(|permitted| {
            // Usually one prefix holds them all, and a put must not visit thousands of keys.
            permitted.spans(first, last) || keys.iter().all(|key| permitted.covers(key, &[]))
        }))
    }

    /// A user who could not revoke a lease must not attach keys to it either.
    fn lease(self, id: i64, leases: &LeaseKeys<'_>) -> Checked {
        leases(id).map_or(Ok(()), |keys| self.keys(Permission::Write, keys))
    }

    pub fn put(self, put: &PutRequest, leases: &LeaseKeys<'_>) -> Checked {
        self.range(Permission::Write, &put.key, &[])?;
        self.lease(put.lease, leases)?;
        if put.prev_kv {
            self.range(Permission::Read, &put.key, &[])?;
        }
        Ok(())
    }

    pub fn delete(self, delete: &DeleteRangeRequest) -> Checked {
        self.range(Permission::Write, &delete.key, &delete.range_end)?;
        if delete.prev_kv {
            self.range(Permission::Read, &delete.key, &delete.range_end)?;
        }
        Ok(())
    }

    /// Checks the compares and both branches.
    pub fn txn(self, txn: &TxnRequest, leases: &LeaseKeys<'_>) -> Checked {
        for compare in &txn.compare {
            self.range(Permission::Read, &compare.key, &compare.range_end)?;
        }
        let mut ops = txn.success.iter().chain(&txn.failure);
        ops.try_for_each(|op| match &op.request {
            Some(Request::RequestRange(range)) => {
                self.range(Permission::Read, &range.key, &range.range_end)
            }
            Some(Request::RequestPut(put)) => self.put(put, leases),
            Some(Request::RequestDeleteRange(delete)) => self.delete(delete),
            Some(Request::RequestTxn(nested)) => self.txn(nested, leases),
            None => Ok(()),
        })
    }

    /// Checks a log entry when it is applied.
    pub fn command(self, command: &Command, leases: &LeaseKeys<'_>) -> Checked {
        match command {
            Command::Put(put) => self.put(put, leases),
            Command::DeleteRange(delete) => self.delete(delete),
            Command::Txn(txn) => self.txn(txn, leases),
            Command::GrantLease(_) => self.identified(),
            Command::RevokeLease(revoke) if revoke.expired => Ok(()),
            Command::RevokeLease(revoke) => {
                self.identified()?;
                self.lease(revoke.id, leases)
            }
            Command::Auth(auth) => match auth.change {
                // No request is turned into these.
                Some(Change::ManageRoot(_) | Change::SetTokenKey(_)) => Ok(()),
                _ => self.admin(),
            },
            // It comes from the control port, never from a client.
            Command::Mirror(_) => Ok(()),
            // The node logs these for itself.
            Command::Compact(_) | Command::Sweep(_) if self.caller.is_none() => Ok(()),
            Command::Compact(_) | Command::Sweep(_) | Command::Alarm(_) => self.admin(),
        }
    }
}

fn permit(is_permitted: bool) -> Checked {
    is_permitted.ok_or(AuthError::PermissionDenied)
}
