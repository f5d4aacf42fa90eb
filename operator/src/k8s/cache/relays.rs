//! The `DaemonSet`s and pods of the per-host relays.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::runtime::watcher;
use standby_api::{addresses, names};
use standby_operator_core::model::RelayHosts;
use standby_operator_core::observe::pod::container_status;
use standby_operator_core::spec::relay::CONTAINER;

use super::stores::{NameIndex, Scoped, cluster_of};
use super::synced::SyncTracker;
use super::watch::Watch;
use crate::key::Key;

/// The caches of the relays. The operator's readiness does not depend on them, because no failover
/// may wait for them.
pub struct Relays {
    daemon_sets: Scoped<DaemonSet>,
    pods: Scoped<Pod>,
    pods_of: NameIndex,
    pods_synced: SyncTracker,
}

impl Relays {
    pub(super) fn start(watch: &Watch<'_>, labeled: &watcher::Config) -> Self {
        let watch = Watch {
            synced: &SyncTracker::default(),
            ..*watch
        };
        let pods_synced = SyncTracker::default();
        let watch_pods = Watch {
            synced: &pods_synced,
            ..watch
        };
        let pods_of = NameIndex::default();
        let index = pods_of.clone();
        let saw_pod = move |pod: &Pod, gone: bool| {
            let key = Key {
                namespace: pod.namespace()?,
                name: pod.labels().get(names::LABEL_RELAY)?.clone(),
            };
            Some(index.set(key, pod.name_any(), gone))
        };
        let of_relays = watcher::Config::default().labels(names::LABEL_RELAY);
        Self {
            daemon_sets: watch.scoped(labeled, |set: &DaemonSet, _| cluster_of(set)),
            pods: watch_pods.scoped(&of_relays, saw_pod),
            pods_of,
            pods_synced,
        }
    }

    /// The pods of a cluster's relay, once they have been listed.
    #[must_use]
    pub fn pods(&self, key: &Key) -> Option<Vec<Arc<Pod>>> {
        let synced = &self.pods_synced;
        (synced.is_synced(&key.namespace) && synced.is_synced_cluster_wide()).then(|| {
            let names = self.pods_of.names(key).into_iter();
            let pods = names.filter_map(|name| self.pods.get(&key.namespace, &name));
            pods.filter(|pod| pod.labels().get(names::LABEL_RELAY) == Some(&key.name))
                .collect()
        })
    }

    /// The `DaemonSet` of a cluster's relay.
    #[must_use]
    pub fn daemon_set(&self, key: &Key) -> Option<Arc<DaemonSet>> {
        let name = addresses::relay_name(&key.name);
        self.daemon_sets.get(&key.namespace, &name)
    }

    /// The status of a cluster's relay, once Kubernetes has processed its `DaemonSet`.
    #[must_use]
    pub fn hosts(&self, key: &Key) -> Option<RelayHosts> {
        let relay = self.daemon_set(key)?;
        let status = relay.status.as_ref()?;
        let is_current = Some(status.observed_generation?) >= relay.metadata.generation;
        let updated = status.updated_number_scheduled.filter(|_| is_current);
        let isolated: BTreeSet<String> = (self.pods(key).into_iter().flatten())
            .filter(|pod| is_isolated(pod))
            .filter_map(|pod| pod.spec.as_ref()?.node_name.clone())
            .collect();
        Some(RelayHosts {
            desired: status.desired_number_scheduled,
            ready: status.number_ready,
            updated: updated.unwrap_or_default(),
            isolated: isolated.len(),
        })
    }
}

/// Whether a relay runs and fails its readiness probe. A lost host leaves its containers ready.
fn is_isolated(pod: &Pod) -> bool {
    let relay = container_status(pod, CONTAINER).filter(|relay| !relay.ready);
    let running = relay.and_then(|relay| relay.state.as_ref()?.running.as_ref());
    pod.metadata.deletion_timestamp.is_none() && running.is_some()
}

#[cfg(test)]
mod tests;
