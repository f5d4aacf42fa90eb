//! Finds cached objects by name and by cluster.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use kube::runtime::reflector::{Lookup, ObjectRef, Store};
use kube::{Resource, ResourceExt};
use parking_lot::Mutex;
use standby_api::names;

use crate::key::Key;

/// One store per watched namespace, or a single store for all namespaces.
#[derive(Clone)]
pub(super) struct Scoped<K>
where
    K: Lookup + Clone + 'static,
    K::DynamicType: Eq + Hash + Clone,
{
    pub(super) stores: Vec<Store<K>>,
    /// The number of completed lists.
    pub(super) lists: Arc<AtomicU64>,
}

impl<K> Scoped<K>
where
    K: Lookup<DynamicType = ()> + Clone + 'static,
{
    pub(super) fn all(&self) -> impl Iterator<Item = Arc<K>> {
        self.stores.iter().flat_map(Store::state)
    }

    pub(super) fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        let wanted = ObjectRef::new(name).within(namespace);
        self.stores.iter().find_map(|store| store.get(&wanted))
    }
}

/// Index of each cluster's labeled objects by name. It may list deleted objects but never omits an
/// existing one.
#[derive(Clone, Default)]
pub(super) struct NameIndex(Arc<Mutex<HashMap<Key, BTreeSet<String>>>>);

impl NameIndex {
    /// Indexes an added or deleted object and returns its cluster.
    pub(super) fn saw<K: Resource<DynamicType = ()>>(&self, object: &K, gone: bool) -> Option<Key> {
        cluster_of(object).map(|key| self.set(key, object.name_any(), gone))
    }

    pub(super) fn set(&self, key: Key, name: String, gone: bool) -> Key {
        let mut all = self.0.lock();
        let names = all.entry(key.clone()).or_default();
        if gone {
            names.remove(&name);
        } else {
            names.insert(name);
        }
        if names.is_empty() {
            all.remove(&key);
        }
        key
    }

    pub(super) fn names(&self, key: &Key) -> BTreeSet<String> {
        self.0.lock().get(key).cloned().unwrap_or_default()
    }

    pub(super) fn objects<K>(&self, key: &Key, stored: &Scoped<K>) -> Vec<Arc<K>>
    where
        K: Resource<DynamicType = ()> + Clone + 'static,
    {
        self.names(key)
            .iter()
            .filter_map(|name| stored.get(&key.namespace, name))
            .filter(|object| cluster_of(&**object).as_ref() == Some(key))
            .collect()
    }
}

/// The cluster named by an object's label.
pub(super) fn cluster_of<K: Resource<DynamicType = ()>>(object: &K) -> Option<Key> {
    let name = object.labels().get(names::LABEL_CLUSTER)?.clone();
    Some(Key {
        namespace: ResourceExt::namespace(object).unwrap_or_default(),
        name,
    })
}
