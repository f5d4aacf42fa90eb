//! Tracks per namespace which caches have synced, so that a deleted namespace does not block the
//! others. A cache stays synced after its first complete list.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::{NAMESPACE_FORBIDDEN_MS, ms};

/// Sync state of the cache for one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncState {
    Pending,
    /// The operator is forbidden to list the kind.
    Forbidden,
    Synced,
}

/// Sync state by namespace and kind. Cluster-wide caches have no namespace.
type SyncStates = BTreeMap<Option<String>, BTreeMap<String, SyncState>>;

/// Sync state of all caches. Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncTracker(watch::Sender<SyncStates>);

/// Reports the sync state of one cache.
pub(super) struct SyncHandle {
    all: SyncTracker,
    namespace: Option<String>,
    kind: String,
}

impl SyncTracker {
    /// Registers a cache that has yet to sync.
    pub fn expect(&self, namespace: Option<&str>, kind: &str) -> SyncHandle {
        let sync = SyncHandle {
            all: self.clone(),
            namespace: namespace.map(ToOwned::to_owned),
            kind: kind.to_owned(),
        };
        sync.set(SyncState::Pending);
        sync
    }

    /// Whether all of a namespace's caches have synced. With partial caches, objects would appear
    /// to be lost.
    pub fn is_synced(&self, namespace: &str) -> bool {
        let caches = self.0.borrow();
        let kinds = caches.get(&Some(namespace.to_owned()));
        kinds.is_none_or(|kinds| missing(kinds).is_none())
    }

    /// Whether the caches that span all namespaces have synced.
    pub fn is_synced_cluster_wide(&self) -> bool {
        let caches = self.0.borrow();
        caches
            .get(&None)
            .is_none_or(|kinds| missing(kinds).is_none())
    }

    /// Waits until all caches have synced, passing what is still missing to `report`. Namespaces
    /// that cannot be listed are skipped after a timeout and returned.
    pub async fn all(&self, report: impl Fn(String)) -> Vec<String> {
        let mut updates = self.0.subscribe();
        let all_synced = |caches: &SyncStates| {
            let first = caches
                .iter()
                .find_map(|(namespace, kinds)| first_missing(namespace.as_deref(), kinds));
            first.is_none_or(|first| {
                report(format!("{first} have not been listed yet"));
                false
            })
        };
        let grace_period = ms(NAMESPACE_FORBIDDEN_MS);
        if timeout(grace_period, updates.wait_for(all_synced))
            .await
            .is_ok()
        {
            return Vec::new();
        }
        let synced_or_forbidden = |caches: &SyncStates| {
            all_synced(caches)
                || caches.iter().all(|(namespace, kinds)| {
                    missing(kinds).is_none() || (namespace.is_some() && forbidden(kinds))
                })
        };
        let caches = updates.wait_for(synced_or_forbidden).await;
        let caches = caches.expect("self holds the sender");
        let skipped = caches.iter().filter(|(_, kinds)| missing(kinds).is_some());
        skipped.filter_map(|(name, _)| name.clone()).collect()
    }
}

impl SyncHandle {
    /// Marks the cache as synced.
    pub fn done(&self) {
        self.set(SyncState::Synced);
    }

    /// Marks the cache as forbidden.
    pub fn forbidden(&self) {
        self.set(SyncState::Forbidden);
    }

    fn set(&self, now: SyncState) {
        self.all.0.send_if_modified(|caches| {
            let kinds = caches.entry(self.namespace.clone()).or_default();
            let before = kinds.get(&self.kind).copied();
            let changed = before != Some(now) && before != Some(SyncState::Synced);
            if changed {
                kinds.insert(self.kind.clone(), now);
            }
            changed
        });
    }
}

fn missing(kinds: &BTreeMap<String, SyncState>) -> Option<&str> {
    let mut missing = kinds
        .iter()
        .filter(|(_, state)| **state != SyncState::Synced);
    missing.next().map(|(kind, _)| kind.as_str())
}

fn first_missing(namespace: Option<&str>, kinds: &BTreeMap<String, SyncState>) -> Option<String> {
    let kind = missing(kinds)?;
    Some(match namespace {
        Some(namespace) => format!("{kind} of namespace {namespace}"),
        None => kind.to_owned(),
    })
}

fn forbidden(kinds: &BTreeMap<String, SyncState>) -> bool {
    kinds.values().any(|state| *state == SyncState::Forbidden)
}
