//! The primary's own changes to the auth state: it keeps auth enabled with the password of
//! `--root-password-file`, and chooses a token key for imported users.

use std::time::Duration;

use bytes::Bytes;
use standby_interface::Role;

use super::auth::Requester;
use super::node::Node;
use crate::auth::{ROOT, new_token_key, read_password_file};
use crate::blocking::run_blocking;
use crate::error::EtcdError;
use crate::limits::AUTH_CHECK_MS;
use crate::pb::commandpb::ManageRoot;
use crate::pb::commandpb::auth_change::Change;

/// A password and the hash that it is known to match.
type Verified = Option<(Bytes, Bytes)>;

impl Node {
    /// Checks at startup that auth can be enabled. Once it is, a bad file only causes warnings: it
    /// must not keep the nodes of a running cluster from restarting.
    pub(crate) fn check_root_password_file(&self) -> Result<(), String> {
        match self.guard().root_password_file() {
            Some(file) if !self.view().auth().is_enabled() => read_password_file(file).map(drop),
            _ => Ok(()),
        }
    }

    /// Maintains the auth state whenever this node is primary, until the future is dropped.
    pub(crate) async fn run_auth(self) {
        let mut role = self.replication().role();
        let mut verified = None;
        let mut last_error = None;
        loop {
            if role.borrow_and_update().role == Role::Primary {
                let error = self.maintain_auth(&mut verified).await.err();
                if let Some(error) = error
                    .as_ref()
                    .filter(|error| Some(*error) != last_error.as_ref())
                {
                    tracing::warn!(error, "cannot update the auth state; will retry");
                }
                last_error = error;
            }
            let changed =
                tokio::time::timeout(Duration::from_millis(AUTH_CHECK_MS), role.changed());
            if matches!(changed.await, Ok(Err(_))) {
                return;
            }
        }
    }

    pub(super) async fn maintain_auth(&self, verified: &mut Verified) -> Result<(), String> {
        self.ensure_token_key()
            .await
            .map_err(|error| error.to_string())?;
        let Some(file) = self.guard().root_password_file() else {
            return Ok(());
        };
        let password = run_blocking(|| read_password_file(file))?;
        let managed = self.manage_root(password, verified).await;
        managed.map_err(|error| error.to_string())
    }

    /// An etcd snapshot has users but no token key.
    pub(super) async fn ensure_token_key(&self) -> Result<(), EtcdError> {
        let store = self.view().auth().get();
        if !store.enabled || !store.token_key.is_empty() || self.check_primary().is_err() {
            return Ok(());
        }
        let change = Change::SetTokenKey(new_token_key());
        self.change_auth(change, Requester::default())
            .await
            .map(drop)
    }

    async fn manage_root(&self, password: Bytes, verified: &mut Verified) -> Result<(), EtcdError> {
        let passwords = self.guard().passwords();
        let store = self.view().auth().get();
        let stored = store
            .users
            .get(ROOT)
            .map(|root| root.record.password.clone());
        let mut hash = stored.unwrap_or_default();
        // A new hash of the same password would invalidate root's tokens at every failover.
        if *verified != Some((password.clone(), hash.clone())) {
            let matches = passwords.verify_then(&password, hash.clone(), || ());
            if matches.await?.is_none() {
                hash = passwords.hash(password.clone()).await?;
            }
            *verified = Some((password, hash.clone()));
        }
        let change = Change::ManageRoot(ManageRoot {
            password_hash: hash,
            token_key: new_token_key(),
        });
        if !store.plan(&change)?.is_empty()
            && self.change_auth(change, Requester::default()).await?
        {
            tracing::info!("authentication is enabled with the password of --root-password-file");
        }
        Ok(())
    }
}
