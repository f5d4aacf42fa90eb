//! Watch caches of Kubernetes objects. They may be stale, so safety never depends on them and the
//! recorded view is always read live. Lookups are by name, so that a reconcile costs the same
//! however many clusters exist.

mod guards;
mod objects;
mod parsed;
mod prune;
mod relays;
mod stores;
mod synced;
pub mod view_watermark;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use kube::runtime::watcher;
use kube::{Client, Resource, ResourceExt};
use standby_api::{Interface, StandbyCluster, StandbyView, names};
use standby_core::View;
use standby_operator_core::reconciler::fleet::Standing;
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::meta::LABEL_MANAGED_BY;
use standby_operator_core::resources::service::{self, Access};
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::http::Readiness;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::k8s::sanitize::ANNOTATION_OMITTED;
use crate::key::Key;
use crate::limits::CHANGES_QUEUED_MAX;

use guards::Guards;
use relays::Relays;
use stores::{NameIndex, Scoped, cluster_of};
use synced::SyncTracker;
pub use watch::Change;
use watch::Watch;

/// Readiness topic for the caches.
pub const TOPIC: &str = "caches";

/// The operator's watch caches.
pub struct Caches {
    clusters: Scoped<DeserializeGuard<StandbyCluster>>,
    views: Scoped<DeserializeGuard<StandbyView>>,
    pods: Scoped<Pod>,
    pvcs: Scoped<PersistentVolumeClaim>,
    slices: Scoped<EndpointSlice>,
    services: Scoped<Service>,
    /// The per-host relays.
    pub relays: Relays,
    /// The operator's own Secrets and policies.
    pub guards: Guards,
    hosts: Store<Node>,
    pods_of: NameIndex,
    pvcs_of: NameIndex,
    /// Only the Services of replica groups.
    services_of: NameIndex,
    watermarks: ViewWatermarks,
    /// Counts relevant changes to hosts.
    hosts_version: Arc<AtomicU64>,
    changes: broadcast::Sender<Change>,
    synced: SyncTracker,
}

/// A `StandbyCluster` that could not be read as it is stored.
#[derive(Clone, Debug)]
pub struct InvalidCluster {
    /// What is wrong with it.
    pub error: String,
    /// The object's metadata.
    pub metadata: ObjectMeta,
    /// The rest of the object, if only an oversized field is missing.
    pub remainder: Option<StandbyCluster>,
}

impl Caches {
    /// Starts the watches, in all namespaces if `namespaces` is empty. Observed views are added to
    /// `watermarks`.
    #[must_use]
    pub fn start(
        client: &Client,
        namespaces: &[String],
        watermarks: ViewWatermarks,
        stop: &CancellationToken,
    ) -> Self {
        let (changes, _) = broadcast::channel(CHANGES_QUEUED_MAX);
        let synced = SyncTracker::default();
        let labeled = watcher::Config::default().labels(names::LABEL_CLUSTER);
        // A user may label a pod or PVC as a node's. Other objects count only if the operator made them.
        let cluster_label = names::LABEL_CLUSTER;
        let manager = names::MANAGED_BY;
        let own = format!("{cluster_label},{LABEL_MANAGED_BY}={manager}");
        let own = watcher::Config::default().labels(&own);
        let watch = Watch {
            client,
            namespaces,
            stop,
            changes: &changes,
            synced: &synced,
        };
        let pods_of = NameIndex::default();
        let pvcs_of = NameIndex::default();
        let pods = pods_of.clone();
        let pvcs = pvcs_of.clone();
        let services_of = NameIndex::default();
        let cluster_watermarks = watermarks.clone();
        let view_watermarks = watermarks.clone();
        let hosts_version = Arc::new(AtomicU64::new(0));
        let clusters = watch.scoped(&watcher::Config::default(), move |o, gone| {
            if gone {
                cluster_watermarks.forget(&key_of(o));
            }
            Some(key_of(o))
        });
        let known = clusters.clone();
        Self {
            views: watch.scoped(&watcher::Config::default(), move |o, gone| {
                let key = key_of(o);
                // Drop the watermark only if the cluster is gone too. Otherwise the view was
                // lost and is still needed.
                let cluster_gone = known.get(&key.namespace, &key.name).is_none();
                if gone && cluster_gone {
                    view_watermarks.forget(&key);
                } else {
                    raise_watermark(&view_watermarks, o);
                }
                Some(key)
            }),
            slices: watch.scoped(&own, |slice: &EndpointSlice, _| cluster_of(slice)),
            clusters,
            pods: watch.scoped(&labeled, move |o, gone| pods.saw(o, gone)),
            pvcs: watch.scoped(&labeled, move |o, gone| pvcs.saw(o, gone)),
            hosts: watch.hosts(hosts_version.clone()),
            services: services(&watch, &own, services_of.clone()),
            relays: Relays::start(&watch, &own),
            guards: Guards::start(&watch, &own),
            pods_of,
            pvcs_of,
            services_of,
            watermarks,
            hosts_version,
            changes,
            synced,
        }
    }

    /// Subscribes to future changes.
    #[must_use]
    pub fn changes(&self) -> broadcast::Receiver<Change> {
        self.changes.subscribe()
    }

    /// Waits until every cache has synced, reporting progress through `readiness`. A namespace that
    /// the operator remains forbidden to list is skipped, and its clusters are not reconciled until
    /// it can be listed.
    pub async fn ready(&self, readiness: &Readiness) {
        let report = |why| readiness.wait(TOPIC, why);
        for namespace in self.synced.all(report).await {
            warn!(
                namespace,
                "listing is forbidden; clusters in this namespace are not reconciled until it is \
                 allowed"
            );
        }
        readiness.ready(TOPIC);
    }

    /// All clusters in fully synced namespaces, including those whose spec cannot be deserialized.
    #[must_use]
    pub fn keys(&self) -> Vec<Key> {
        let mut keys: Vec<Key> = self
            .clusters
            .all()
            .map(|cluster| key_of(&*cluster))
            .collect();
        keys.retain(|key| self.synced.is_synced(&key.namespace));
        keys
    }

    /// The clusters in fully synced namespaces that take part in the upgrade to `image`.
    #[must_use]
    pub fn standings(&self, image: &str) -> Vec<Standing> {
        let all = self.clusters.all();
        all.filter(|cluster| self.synced.is_synced(&key_of(&**cluster).namespace))
            .filter_map(|cluster| Standing::of(cluster.0.as_ref().ok()?, image))
            .collect()
    }

    /// The number of clusters.
    #[must_use]
    pub fn count(&self) -> usize {
        self.clusters.stores.iter().map(Store::len).sum()
    }

    /// A cluster in a fully synced namespace, or an error if it cannot be deserialized.
    #[must_use]
    pub fn cluster(&self, key: &Key) -> Option<Result<StandbyCluster, Box<InvalidCluster>>> {
        if !self.synced.is_synced(&key.namespace) {
            return None;
        }
        let found = self.clusters.get(&key.namespace, &key.name)?;
        let DeserializeGuard(parsed) = &*found;
        let (error, remainder) = match (parsed, found.annotations().get(ANNOTATION_OMITTED)) {
            (Ok(cluster), None) => return Some(Ok(cluster.clone())),
            (_, Some(omitted)) => (omitted.clone(), parsed.clone().ok()),
            (Err(unparsable), None) => (unparsable.error.clone(), None),
        };
        Some(Err(Box::new(InvalidCluster {
            error,
            metadata: found.meta().clone(),
            remainder,
        })))
    }

    /// The cached view object. Use it only for immutable fields.
    #[must_use]
    pub fn view(&self, key: &Key) -> Option<Arc<DeserializeGuard<StandbyView>>> {
        self.views.get(&key.namespace, &key.name)
    }

    /// The epoch of the cached view. Use it only to detect that another client wrote the view.
    #[must_use]
    pub fn view_epoch(&self, key: &Key) -> Option<i64> {
        let found = self.view(key)?;
        found.0.as_ref().ok().map(|view| view.spec.epoch)
    }

    /// The highest recorded view that this pod has seen. A later live read returns an older view
    /// only if the API server's store was restored from a backup.
    #[must_use]
    pub fn view_watermark(&self, key: &Key) -> Option<View> {
        self.watermarks.highest(key)
    }

    /// The `resourceVersion` of a cluster's read-write slice, if the slice exists.
    #[must_use]
    pub fn slice_version(&self, key: &Key, family: Family) -> Option<String> {
        let name = endpoint_slice::name(&key.name, Access::ReadWrite, family);
        self.version_of_slice(&key.namespace, &name)
    }

    /// The `resourceVersion` of any cluster's `EndpointSlice`.
    #[must_use]
    pub fn version_of_slice(&self, namespace: &str, name: &str) -> Option<String> {
        let slice = self.slices.get(namespace, name)?;
        slice.metadata.resource_version.clone()
    }

    /// Whether a Service has the type and ports that the operator sets. `None` if it is missing or
    /// cannot be listed.
    #[must_use]
    pub fn service_matches(&self, wanted: &Service) -> Option<bool> {
        let key = key_of(wanted);
        let found = self.services.get(&key.namespace, &key.name)?;
        let found = found.spec.as_ref()?;
        let wanted = wanted.spec.as_ref()?;
        let ports = found.ports.as_deref().unwrap_or_default();
        // Users may have added ports of their own.
        let ours = wanted.ports.iter().flatten().cloned();
        let mut ours = ours.map(prune::managed_port_fields);
        Some(found.type_ == wanted.type_ && ours.all(|port| ports.contains(&port)))
    }

    /// Whether a Service with this name belongs to any cluster.
    #[must_use]
    pub fn has_service(&self, namespace: &str, name: &str) -> bool {
        self.services.get(namespace, name).is_some()
    }

    /// Whether an `EndpointSlice` with this name belongs to any cluster.
    #[must_use]
    pub fn has_slice(&self, namespace: &str, name: &str) -> bool {
        self.slices.get(namespace, name).is_some()
    }

    /// The interface that a cluster's read-write Service was built for, if that Service exists.
    #[must_use]
    pub fn served_interface(&self, key: &Key) -> Option<Interface> {
        let name = service::name(&key.name, Access::ReadWrite);
        service::interface_of(&*self.services.get(&key.namespace, &name)?)
    }

    /// How often the slices have been listed. A relist follows a broken watch, for example after
    /// the API server's store was restored, so earlier writes may have been lost.
    #[must_use]
    pub fn slice_lists(&self) -> u64 {
        self.slices.lists.load(Ordering::Acquire)
    }

    /// Views that are being deleted.
    #[must_use]
    pub fn terminating_views(&self) -> Vec<Key> {
        self.views
            .all()
            .filter(|view| view.meta().deletion_timestamp.is_some())
            .map(|view| key_of(&*view))
            .collect()
    }

    /// The pods of a cluster.
    #[must_use]
    pub fn pods(&self, key: &Key) -> Vec<Arc<Pod>> {
        self.pods_of.objects(key, &self.pods)
    }

    /// The PVCs of a cluster.
    #[must_use]
    pub fn pvcs(&self, key: &Key) -> Vec<Arc<PersistentVolumeClaim>> {
        self.pvcs_of.objects(key, &self.pvcs)
    }

    /// The cluster that a PVC is labeled with.
    #[must_use]
    pub fn cluster_of_pvc(&self, namespace: &str, name: &str) -> Option<String> {
        Some(cluster_of(&*self.pvcs.get(namespace, name)?)?.name)
    }

    /// The replica groups of a cluster that have a Service.
    #[must_use]
    pub fn groups_with_service(&self, key: &Key) -> Vec<String> {
        let services = self.services_of.objects(key, &self.services);
        let labels = services.iter().map(|service| service.labels());
        labels
            .filter_map(|labels| labels.get(names::LABEL_GROUP).cloned())
            .collect()
    }

    /// A counter that increases with every relevant change to a host.
    #[must_use]
    pub fn hosts_version(&self) -> u64 {
        self.hosts_version.load(Ordering::Acquire)
    }

    /// All hosts.
    pub fn hosts(&self) -> impl Iterator<Item = Arc<Node>> {
        self.hosts.state().into_iter()
    }
}

/// Watches Services without making readiness depend on it: a hand-written role for an earlier
/// version may not allow listing them, and the operator works without this cache.
fn services(watch: &Watch<'_>, labeled: &watcher::Config, of_groups: NameIndex) -> Scoped<Service> {
    let watch = Watch {
        synced: &SyncTracker::default(),
        ..*watch
    };
    watch.scoped(labeled, move |service: &Service, gone| {
        of_groups
            .saw(service, gone)
            .or_else(|| cluster_of_service(service))
    })
}

/// The key of the cluster that has the same namespace and name as `object`.
fn key_of<K: Resource<DynamicType = ()>>(object: &K) -> Key {
    Key {
        namespace: ResourceExt::namespace(object).unwrap_or_default(),
        name: object.name_any(),
    }
}

/// Skips an invalid view. The live read reports the error.
fn raise_watermark(views: &ViewWatermarks, object: &DeserializeGuard<StandbyView>) {
    let read = object.0.as_ref().ok();
    if let Some(view) = read.and_then(|object| View::try_from(&object.spec).ok()) {
        views.saw(&key_of(object), view);
    }
}

/// The cluster that a Service belongs to, derived from the Service's name.
fn cluster_of_service(service: &Service) -> Option<Key> {
    let Key { namespace, name } = key_of(service);
    // No suffix contains a hyphen.
    let (cluster, _) = name.rsplit_once('-')?;
    Some(Key {
        name: cluster.to_owned(),
        namespace,
    })
}

#[cfg(test)]
mod tests;
