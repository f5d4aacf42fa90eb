//! Detects that this replica can reach nodes on only one host although Kubernetes reports running
//! nodes on others.
//!
//! The pod network is then partitioned around that host. The replica can still renew its lease, but
//! it should resign, because a replica on another host reaches more nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use standby_core::detect::Loss;
use standby_operator_core::health::primary_lost_all_followers;
use standby_operator_core::model::{HostFacts, NodeFacts, Observation, PodFacts, Stream};
use tokio::time::{Instant, sleep};

use crate::key::Key;
use crate::limits::{
    ISOLATION_CONFIRMED_TIMEOUT_MS, ISOLATION_DOUBLINGS_MAX, ISOLATION_OTHER_HOSTS_MIN,
    ISOLATION_POLL_MS, ISOLATION_TIMEOUT_MS, ms,
};

/// Hosts with running nodes, and whether at least one node on each is reachable.
type Hosts = BTreeMap<String, bool>;

/// Stands for all hosts of nodes that never take over. No host has this name.
const REPLICA_HOSTS: &str = "";

/// What one cluster shows of the network.
#[derive(Debug)]
struct Evidence {
    hosts: Hosts,
    /// The primary confirms a partition, and its writes wait for a failover.
    is_confirmed: bool,
}

/// Host reachability as observed by each cluster's actor.
#[derive(Debug, Default)]
pub struct Reachability(Mutex<HashMap<Key, Evidence>>);

impl Reachability {
    /// Records on which hosts a cluster's nodes are reachable.
    pub fn record(&self, key: &Key, observation: &Observation) {
        let mut hosts = Hosts::new();
        for facts in observation.nodes.values() {
            if let Some(host) = runs_on(facts) {
                // A refused connection, as from a node that is still reading its log, proves that
                // the host is reachable.
                let refused = facts.stream == Stream::Lost(Loss::Refused);
                *hosts.entry(host.to_owned()).or_default() |= facts.live().is_some() || refused;
            }
        }
        if observation
            .replicas
            .values()
            .any(|facts| facts.live().is_some())
        {
            hosts.insert(REPLICA_HOSTS.to_owned(), true);
        }
        let is_confirmed = primary_lost_all_followers(observation);
        self.0.lock().insert(
            key.clone(),
            Evidence {
                hosts,
                is_confirmed,
            },
        );
    }

    /// Removes a cluster's entry.
    pub fn forget(&self, key: &Key) {
        self.0.lock().remove(key);
    }

    /// Returns the number of hosts with running nodes, and how many of them are reachable.
    fn hosts(&self) -> (usize, usize) {
        let mut all = BTreeMap::<String, bool>::new();
        for (host, reachable) in self.0.lock().values().flat_map(|cluster| &cluster.hosts) {
            *all.entry(host.clone()).or_default() |= reachable;
        }
        let reaches_replicas = all.remove(REPLICA_HOSTS).is_some();
        match all.values().filter(|reachable| **reachable).count() {
            // This replica is on the far side of a partition, where it can promote nothing.
            0 if reaches_replicas => (all.len() + 1, 1),
            reachable => (all.len(), reachable),
        }
    }

    /// Whether exactly one host is reachable and several others are not. Reaching no host does not
    /// count: the cause may be one that all replicas share, such as bad certificates.
    fn is_isolated(&self) -> bool {
        let (all, reachable) = self.hosts();
        reachable == 1 && all > ISOLATION_OTHER_HOSTS_MIN
    }

    fn is_confirmed(&self) -> bool {
        self.0.lock().values().any(|cluster| cluster.is_confirmed)
    }

    /// Resolves once this replica has been isolated for the current timeout.
    pub async fn wait_until_isolated(&self, resignations: &Resignations) {
        let mut since = None;
        loop {
            sleep(ms(ISOLATION_POLL_MS)).await;
            if !self.is_isolated() {
                since = None;
                let (_, reachable) = self.hosts();
                if reachable > 1 {
                    resignations.0.store(0, Ordering::Relaxed);
                }
            } else if since.get_or_insert_with(Instant::now).elapsed()
                >= resignations.timeout(self.is_confirmed())
            {
                resignations.0.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
    }
}

/// Counts this process's consecutive resignations due to isolation. Each doubles the timeout,
/// because the other replicas may be no better connected and some of a leader's work takes minutes.
#[derive(Clone, Debug, Default)]
pub struct Resignations(Arc<AtomicU32>);

impl Resignations {
    /// Only the first resignation is quick. If the leadership returns, it has not helped.
    fn timeout(&self, is_confirmed: bool) -> Duration {
        let doublings = self.0.load(Ordering::Relaxed).min(ISOLATION_DOUBLINGS_MAX);
        if is_confirmed && doublings == 0 {
            return ms(ISOLATION_CONFIRMED_TIMEOUT_MS);
        }
        ms(ISOLATION_TIMEOUT_MS << doublings)
    }
}

/// The host of a node, if Kubernetes reports the container as running and the host as ready. Pod
/// readiness is ignored, because a node that cannot reach a primary is not ready.
fn runs_on(facts: &NodeFacts) -> Option<&str> {
    let runs = |pod: &&PodFacts| pod.container.running.is_some() && !pod.container.exited;
    let pod = facts.active_pod().filter(runs)?;
    pod.host
        .as_deref()
        .filter(|_| facts.host == HostFacts::Ready)
}

#[cfg(test)]
mod tests;
