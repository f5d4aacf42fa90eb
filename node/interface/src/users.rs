//! The users that the operator declares, on their way from the control port to the interface, and
//! the interface's report on them.

use std::sync::Arc;

use parking_lot::Mutex;
use standby_core::Epoch;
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
}

/// Whether the list is in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersStatus {
    /// The list's ID if the state matches it, and otherwise zero.
    pub applied: u64,
    /// Why this primary cannot apply the list.
    pub failure: Option<String>,
}

/// The current list and its status. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DeclaredUsers {
    list: watch::Sender<Option<Arc<UserList>>>,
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
