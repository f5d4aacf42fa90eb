//! The watches that feed the caches.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt, TryStreamExt, stream};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Node;
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher::watcher};
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use standby_operator_core::observe::host::{cordoned, host_ready, taints};
use tokio::sync::broadcast;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::parsed::{Parsed, without_unreadable};
use super::prune::Prune;
use super::stores::Scoped;
use super::synced::SyncTracker;
use crate::k8s::call::describe;
use crate::key::Key;
use crate::limits::{API_LIST_MS, API_LIST_PAGE_OBJECTS, WATCH_SECONDS, ms};

/// A change notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// This cluster's resource, view, pods, PVCs, Services, Secrets, policies, relay or read-write slice changed.
    Cluster(Key),
    /// A host changed in a way that affects readiness or scheduling.
    Host,
    /// A cache was relisted, so anything may have changed.
    Everything,
}

/// Hash of the host fields that affect scheduling.
fn scheduling_hash(host: &Node) -> u64 {
    let terminating = host.metadata.deletion_timestamp.is_some();
    let mut hasher = DefaultHasher::new();
    (host_ready(host), terminating, cordoned(host)).hash(&mut hasher);
    host.labels().hash(&mut hasher);
    for taint in taints(host) {
        (&taint.key, &taint.value, &taint.effect).hash(&mut hasher);
    }
    hasher.finish()
}

/// A watch that relists after every failure, including a list that times out.
///
/// Resuming would be cheaper, but a store restored from a backup reuses old resource versions, and
/// a resumed watch would stay silent until they caught up.
fn relisting<K>(
    api: Api<K>,
    config: watcher::Config,
) -> impl Stream<Item = watcher::Result<Event<K>>> + Send
where
    K: Resource<DynamicType = ()> + DeserializeOwned + Clone + Debug + Send + 'static,
{
    stream::unfold(None, move |running| {
        let begin = || (watcher(api.clone(), config.clone()).boxed(), false);
        let (mut events, listing) = running.unwrap_or_else(begin);
        async move {
            let event = if listing {
                let page = timeout(ms(API_LIST_MS), events.next()).await;
                page.unwrap_or_else(|late| Some(Err(list_timeout(late))))?
            } else {
                events.next().await?
            };
            let listing = match &event {
                Ok(Event::Init) => true,
                Ok(Event::InitDone) => false,
                _ => listing,
            };
            let resumes = event.as_ref().err().is_none_or(is_overloaded);
            let resumes = resumes.then_some((events, listing));
            Some((event, resumes))
        }
    })
}

fn list_timeout(late: Elapsed) -> watcher::Error {
    watcher::Error::InitialListFailed(kube::Error::Service(late.into()))
}

/// Whether the API server is only rate limiting. Its store was not restored, and a relist would add
/// load.
fn is_overloaded(error: &watcher::Error) -> bool {
    const TOO_MANY_REQUESTS: u16 = 429;
    matches!(error, watcher::Error::WatchStartFailed(kube::Error::Api(status))
        if status.code == TOO_MANY_REQUESTS)
}

/// Whether the API server is still filling its cache, which it does at the first request for a new CRD.
fn is_initializing(error: &watcher::Error) -> bool {
    matches!(error,
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        if status.message.contains("storage is (re)initializing"))
}

/// Whether listing is forbidden, as it is once a namespace has been deleted along with the
/// operator's role.
fn is_forbidden(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::InitialListFailed(kube::Error::Api(status))
        if status.is_forbidden())
}

/// The text of an error for the log.
fn cause(error: &watcher::Error) -> String {
    match error {
        watcher::Error::InitialListFailed(error) => format!("list: {}", describe(error)),
        watcher::Error::WatchStartFailed(error) | watcher::Error::WatchFailed(error) => {
            format!("watch: {}", describe(error))
        }
        other => other.to_string(),
    }
}

/// Each host's last scheduling hash, and the list in which it was last seen.
#[derive(Debug, Default)]
struct KnownHosts {
    hosts: HashMap<String, (u64, u64)>,
    lists: u64,
}

impl KnownHosts {
    /// Records a host and returns whether it changed in a relevant way.
    fn saw(&mut self, host: &Node, gone: bool) -> bool {
        if gone {
            self.hosts.remove(&host.name_any());
            return true;
        }
        let now = scheduling_hash(host);
        let before = self.hosts.insert(host.name_any(), (now, self.lists));
        before.is_none_or(|(before, _)| before != now)
    }

    /// Called when a list is complete. Drops the hosts that it did not contain, since a host
    /// deleted while the watch was down produces no event.
    fn listed(&mut self) {
        self.hosts.retain(|_, (_, list)| *list == self.lists);
        self.lists += 1;
    }
}

/// Parameters shared by all watches.
pub(super) struct Watch<'a> {
    pub client: &'a Client,
    /// Empty means all namespaces.
    pub namespaces: &'a [String],
    pub stop: &'a CancellationToken,
    pub changes: &'a broadcast::Sender<Change>,
    pub synced: &'a SyncTracker,
}

impl Watch<'_> {
    /// Watches a namespaced kind.
    pub fn scoped<K>(
        &self,
        config: &watcher::Config,
        key: impl Fn(&K, bool) -> Option<Key> + Clone + Send + Sync + 'static,
    ) -> Scoped<K>
    where
        K: Prune + Resource<Scope = NamespaceResourceScope>,
    {
        let apis: Vec<(Option<&str>, Api<Parsed<K>>)> = if self.namespaces.is_empty() {
            vec![(None, Api::all(self.client.clone()))]
        } else {
            self.namespaces
                .iter()
                .map(|ns| (Some(&**ns), Api::namespaced(self.client.clone(), ns)))
                .collect()
        };
        let lists = Arc::<AtomicU64>::default();
        let stores = apis
            .into_iter()
            .map(|(namespace, api)| {
                let key = key.clone();
                let lists = lists.clone();
                let change = move |object: &K, gone| key(object, gone).map(Change::Cluster);
                let listed = move || {
                    lists.fetch_add(1, Ordering::Release);
                };
                self.run(namespace, api, config.clone(), change, listed)
            })
            .collect();
        Scoped { stores, lists }
    }

    /// Watches hosts. They update often, so only changes to readiness or scheduling are reported.
    pub fn hosts(&self, version: Arc<AtomicU64>) -> Store<Node> {
        let known = Arc::<Mutex<KnownHosts>>::default();
        let changed = version.clone();
        let listed = known.clone();
        self.run(
            None,
            Api::<Parsed<Node>>::all(self.client.clone()),
            watcher::Config::default(),
            move |host, gone| {
                if !known.lock().saw(host, gone) {
                    return None;
                }
                version.fetch_add(1, Ordering::Release);
                Some(Change::Host)
            },
            // A relist becomes visible in the store only when it is complete.
            move || {
                listed.lock().listed();
                changed.fetch_add(1, Ordering::Release);
            },
        )
    }

    fn run<K>(
        &self,
        namespace: Option<&str>,
        api: Api<Parsed<K>>,
        config: watcher::Config,
        change: impl Fn(&K, bool) -> Option<Change> + Send + Sync + 'static,
        listed: impl Fn() + Send + Sync + 'static,
    ) -> Store<K>
    where
        K: Prune,
    {
        let (store, writer) = reflector::store();
        let changes = self.changes.clone();
        let stop = self.stop.clone();
        let sync = self.synced.expect(namespace, &K::plural(&()));
        let config = config
            .timeout(WATCH_SECONDS)
            .page_size(API_LIST_PAGE_OBJECTS);
        tokio::spawn(async move {
            let events = relisting(api, config)
                .default_backoff()
                .try_filter_map(|event| std::future::ready(Ok(without_unreadable(event))))
                .reflect(writer);
            let mut events = std::pin::pin!(events.take_until(stop.cancelled_owned()));
            while let Some(event) = events.next().await {
                let notification = match &event {
                    Ok(Event::Apply(object) | Event::InitApply(object)) => change(object, false),
                    Ok(Event::Delete(object)) => change(object, true),
                    Ok(Event::Init) => None,
                    Ok(Event::InitDone) => {
                        listed();
                        sync.done();
                        Some(Change::Everything)
                    }
                    Err(error) if is_initializing(error) => {
                        info!(kind = %K::kind(&()), "the API server's cache is not ready; retrying");
                        None
                    }
                    Err(error) => {
                        if is_forbidden(error) {
                            sync.forbidden();
                        }
                        let error = cause(error);
                        warn!(kind = %K::kind(&()), %error, "watch failed; retrying");
                        None
                    }
                };
                if let Some(notification) = notification {
                    // There is no receiver while this replica is not the leader.
                    let _ = changes.send(notification);
                }
            }
        });
        store
    }
}

#[cfg(test)]
mod tests;
