//! What the election and the cluster actors exchange: this replica's role, and the nodes that it
//! has lost on the leader's host.

use std::collections::{BTreeSet, HashMap};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::key::Key;

/// This replica's role. Once it has led, it is no follower again until the term ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// It writes nothing, and sends nodes nothing but pings.
    Follower {
        /// The host whose nodes it monitors.
        monitored_host: Option<String>,
    },
    /// It reconciles all clusters.
    Leader,
    /// It has led, and could not renew the lease in time. It writes nothing, and sends nodes
    /// nothing but pings.
    Suspended,
}

/// The state of the election, as far as the actors share it.
#[derive(Debug)]
pub struct Leadership {
    role: watch::Sender<Role>,
    /// The host of each lost node.
    lost: Mutex<HashMap<Key, String>>,
    host_fell_silent: Notify,
}

impl Default for Leadership {
    fn default() -> Self {
        Self {
            role: watch::Sender::new(Role::Follower {
                monitored_host: None,
            }),
            lost: Mutex::default(),
            host_fell_silent: Notify::new(),
        }
    }
}

impl Leadership {
    /// The current role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role.borrow().clone()
    }

    /// Subscribes to changes of the role.
    #[must_use]
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Resolves as soon as this replica is suspended.
    pub async fn suspended(&self) {
        // Waiting cannot fail, because `self` holds the sender.
        let _ = self.roles().wait_for(|role| *role == Role::Suspended).await;
    }

    /// Sets the role, and notifies the subscribers if it changed.
    pub fn set_role(&self, role: Role) {
        self.role.send_if_modified(|current| {
            let changed = *current != role;
            *current = role;
            changed
        });
    }

    /// Records the host on which a cluster's primary or standby is lost, if any.
    pub fn set_silent_host(&self, key: &Key, host: Option<String>) {
        let mut lost = self.lost.lock();
        let Some(host) = host else {
            lost.remove(key);
            return;
        };
        // Each notification costs a read of the Lease, and a host can have hundreds of nodes.
        if !lost.values().any(|known| *known == host) {
            self.host_fell_silent.notify_one();
        }
        lost.insert(key.clone(), host);
    }

    /// The hosts with a lost node.
    #[must_use]
    pub fn silent_hosts(&self) -> BTreeSet<String> {
        self.lost.lock().values().cloned().collect()
    }

    /// Resolves when a host has been added to [`Self::silent_hosts`].
    pub async fn host_fell_silent(&self) {
        self.host_fell_silent.notified().await;
    }
}

#[cfg(test)]
mod tests;
