//! Keeps the store's users and credentials as the operator declares them. The primary logs the changes as ordinary
//! auth commands of root, and every node reports whether its state matches the list.

use std::time::Duration;

use standby_core::Epoch;
use standby_interface::{PushedCredentials, Role, User, UserList, UsersStatus};

use super::auth::Requester;
use super::node::Node;
use crate::auth::{CREDENTIAL_ROLE_PREFIX, new_token_key};
use crate::error::EtcdError;
use crate::limits::AUTH_CHECK_MS;
use crate::pb::commandpb::auth_change::Change;

impl Node {
    /// Follows the list, and undoes changes by hand, until the future is dropped.
    pub(crate) async fn run_declared_users(self) {
        let declared = self.guard().declared_users();
        let mut lists = declared.subscribe();
        let mut role = self.replication().role();
        loop {
            let list = lists.borrow_and_update().clone();
            role.mark_unchanged();
            let pushed = declared.credentials().borrow().clone();
            // These go first, so that a withdrawn certificate never gets the permissions of a new user.
            let stored = self.store_credentials(pushed.as_ref()).await;
            let mut status = match &list {
                Some(list) => self.maintain_users(list).await,
                None => UsersStatus::default(),
            };
            let failure = stored.err().map(|error| error.to_string());
            status.failure = status.failure.or(failure);
            let store = self.view().auth().get();
            let later = pushed.and_then(|pushed| store.later_credentials(&pushed.record));
            status.later_credentials = later.cloned();
            if declared.set_status(status.clone()) != status
                && let Some(error) = status.failure
            {
                tracing::warn!(error, "cannot apply spec.etcd.users; will retry");
            }
            tokio::select! {
                Ok(()) = lists.changed() => {}
                Ok(()) = role.changed() => {}
                () = tokio::time::sleep(Duration::from_millis(AUTH_CHECK_MS)) => {}
            }
        }
    }

    pub(super) async fn maintain_users(&self, list: &UserList) -> UsersStatus {
        let mut status = UsersStatus::default();
        if self.would_lock_out(list) {
            let why = "enabling auth would lock out the clients of tls.clientCASecret; \
                       give them users, and run `etcdctl auth enable`";
            status.failure = Some(why.to_owned());
            return status;
        }
        let applied = self.apply_changes(list.epoch, || self.missing_changes(list));
        status.failure = applied.await.err().map(|error| error.to_string());
        if list.only_narrows {
            return status;
        }
        let store = self.view().auth().get();
        if let Some(User { name, .. }) = list.users.iter().find(|user| store.is_taken(&user.name)) {
            status.failure = Some(format!(
                "the user {name} exists with a password; delete it, or declare another name"
            ));
        } else if self.missing_changes(list).is_empty() {
            status.applied = list.id;
        }
        status
    }

    async fn store_credentials(&self, pushed: Option<&PushedCredentials>) -> Result<(), EtcdError> {
        let Some(PushedCredentials { epoch, record }) = pushed else {
            return Ok(());
        };
        let changes = || self.view().auth().get().changes_for_credentials(record);
        self.apply_changes(*epoch, changes).await
    }

    /// Whether the list would enable auth on a store that clients without a user may be using.
    fn would_lock_out(&self, list: &UserList) -> bool {
        let enables = |change: &Change| matches!(change, Change::Enable(_));
        list.has_other_clients
            && self.view().current_revision() > 1
            && self.missing_changes(list).iter().any(enables)
    }

    fn missing_changes(&self, list: &UserList) -> Vec<Change> {
        let has_root_password = self.guard().root_password_file().is_some();
        let store = self.view().auth().get();
        if list.only_narrows {
            return store.changes_within(&list.users);
        }
        store.changes_for(&list.users, has_root_password, new_token_key)
    }

    /// Logs `changes`, if this node is the primary of the `epoch` in which they were pushed. A node that
    /// has missed a push must not bring back a user that another primary has removed.
    ///
    /// After a refused grant, as on a full disk, this still takes away what has left the list, but
    /// does nothing else: enabling auth or revoking a role without that grant would lock clients out.
    async fn apply_changes(
        &self,
        epoch: Option<Epoch>,
        changes: impl Fn() -> Vec<Change>,
    ) -> Result<(), EtcdError> {
        let role = self.role();
        if role.role != Role::Primary || epoch != Some(role.epoch) || changes().is_empty() {
            return Ok(());
        }
        self.barrier().await?;
        self.check_not_mirroring()?;
        let mut result = Ok(());
        for change in changes() {
            let removes = match &change {
                // An old serial may go only once the new one is stored.
                Change::DeleteRole(role) => !role.starts_with(CREDENTIAL_ROLE_PREFIX),
                other => matches!(other, Change::DeleteUser(_) | Change::RevokePermission(_)),
            };
            if removes {
                self.change_auth(change, Requester::root()).await?;
            } else if result.is_ok() {
                result = self.change_auth(change, Requester::root()).await.map(drop);
            }
        }
        result
    }
}
