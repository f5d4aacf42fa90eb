//! The users that the operator declares, on their way from the control port to the interface, and
//! the interface's report on them.

use std::sync::Arc;

use parking_lot::Mutex;
use standby_core::Epoch;
use standby_core::credentials::Credentials;
use tokio::sync::watch;

/// A user, and the key prefixes that it may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The common name of its certificate.
    pub name: String,
    /// The prefixes that it may read.
    pub read: Vec<String>,
    /// The prefixes that it may read and write.
    pub read_write: Vec<String>,
    /// Whether it is a kube-apiserver.
    pub is_api_server: bool,
}

/// The list that the operator last pushed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserList {
    /// Identifies the list in reports.
    pub id: u64,
    /// The epoch of the view that came with it. In a later epoch the list may be outdated.
    pub epoch: Option<Epoch>,
    /// The users.
    pub users: Vec<User>,
    /// Whether clients may have certificates of another CA.
    pub has_other_clients: bool,
    /// The list only takes away what it lacks, because the cluster is paused or its spec is invalid.
    pub only_narrows: bool,
}

/// The valid credentials, as far as the operator has pushed them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushedCredentials {
    /// The epoch of the view that last came with them.
    pub epoch: Option<Epoch>,
    /// The credentials.
    pub record: Credentials,
}

/// Whether the list is in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersStatus {
    /// The list's ID if the state matches it, and otherwise zero.
    pub applied: u64,
    /// Why this primary cannot apply the list.
    pub failure: Option<String>,
    /// The store's copy of the pushed credentials, if it knows more than they do.
    pub later_credentials: Option<Credentials>,
}

/// The current list, the credentials and their status. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DeclaredUsers {
    list: watch::Sender<Option<Arc<UserList>>>,
    credentials: watch::Sender<Option<PushedCredentials>>,
    status: Arc<Mutex<UsersStatus>>,
}

impl DeclaredUsers {
    /// Replaces the list. Without one, the interface leaves all users alone.
    pub fn set(&self, list: Option<UserList>) {
        self.list.send_replace(list.map(Arc::new));
    }

    /// Follows the list.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<UserList>>> {
        self.list.subscribe()
    }

    /// Takes in pushed credentials. No connection is woken unless they have changed.
    pub fn set_credentials(&self, pushed: PushedCredentials) {
        self.credentials.send_if_modified(|known| {
            let has_changed = known.as_ref().map(|known| &known.record) != Some(&pushed.record);
            *known = Some(pushed);
            has_changed
        });
    }

    /// The pushed credentials, or `None` before the first push.
    #[must_use]
    pub const fn credentials(&self) -> &watch::Sender<Option<PushedCredentials>> {
        &self.credentials
    }

    /// Whether `matches` holds for a user of the list.
    pub fn any(&self, matches: impl FnMut(&User) -> bool) -> bool {
        let list = self.list.borrow();
        list.iter().flat_map(|list| &list.users).any(matches)
    }

    /// Publishes the status, and returns the previous one.
    pub fn set_status(&self, status: UsersStatus) -> UsersStatus {
        std::mem::replace(&mut self.status.lock(), status)
    }

    /// The status that was last published.
    #[must_use]
    pub fn status(&self) -> UsersStatus {
        self.status.lock().clone()
    }
}
