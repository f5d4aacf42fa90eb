//! Keeps the store's users as the operator declares them. The primary logs the changes as ordinary
//! auth commands of root, and every node reports whether its state matches the list.

use std::time::Duration;

use standby_interface::{Role, User, UserList, UsersStatus};

use super::auth::Requester;
use super::node::Node;
use crate::auth::new_token_key;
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
            let status = match &list {
                Some(list) => self.maintain_users(list).await,
                None => UsersStatus::default(),
            };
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
        let role = self.role();
        // A node that has missed a push must not bring back a user that another primary has removed.
        let may_apply = role.role == Role::Primary && list.epoch == Some(role.epoch);
        let mut status = UsersStatus::default();
        if self.would_lock_out(list) {
            let why = "enabling auth would lock out the clients of tls.clientCASecret; \
                       give them users, and run `etcdctl auth enable`";
            status.failure = Some(why.to_owned());
            return status;
        }
        if may_apply && !self.missing_changes(list).is_empty() {
            let applied = self.apply_users(list).await;
            status.failure = applied.err().map(|error| error.to_string());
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
        store.changes_for(&list.users, has_root_password, new_token_key)
    }

    /// After a refused grant, as on a full disk, this still takes away what has left the list, but
    /// does nothing else: enabling auth or revoking a role without that grant would lock clients out.
    async fn apply_users(&self, list: &UserList) -> Result<(), EtcdError> {
        self.barrier().await?;
        self.check_not_mirroring()?;
        let mut result = Ok(());
        for change in self.missing_changes(list) {
            let removes = matches!(
                change,
                Change::DeleteUser(_) | Change::DeleteRole(_) | Change::RevokePermission(_)
            );
            if removes {
                self.change_auth(change, Requester::root()).await?;
            } else if result.is_ok() {
                result = self.change_auth(change, Requester::root()).await.map(drop);
            }
        }
        result
    }
}
