//! Hands the cached objects to the core's observation.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::runtime::reflector::ObjectRef;
use standby_api::StandbyView;
use standby_operator_core::observe::host::LABEL_HOSTNAME;
use standby_operator_core::observe::{self, Hosts, Objects};

use super::Caches;
use crate::key::Key;

impl Hosts for Caches {
    fn host(&self, name: &str) -> Option<Arc<Node>> {
        self.hosts.get(&ObjectRef::new(name))
    }

    fn host_by_name_or_label(&self, name: &str) -> Option<Arc<Node>> {
        self.host(name).or_else(|| {
            self.hosts().find(|host| {
                let label = host.labels().get(LABEL_HOSTNAME);
                label.is_some_and(|label| label == name)
            })
        })
    }
}

impl Caches {
    /// The objects of the cluster `key`, whose resource has this `uid`.
    #[must_use]
    pub fn objects<'a>(&'a self, key: &'a Key, uid: &'a str) -> Objects<'a> {
        Objects {
            name: &key.name,
            uid,
            pods: self.pods(key),
            pvcs: self.pvcs(key),
            hosts: self,
        }
    }

    /// Calls `read` with the cluster's view, if it has one that can be deserialized.
    pub fn with_view<T>(&self, key: &Key, read: impl FnOnce(Option<&StandbyView>) -> T) -> T {
        let view = self.view(key);
        read(view.as_ref().and_then(|view| view.0.as_ref().ok()))
    }

    /// The cluster other than `key` that has the names starting with `prefix`, if any.
    #[must_use]
    pub fn name_conflict(&self, key: &Key, prefix: &str) -> Option<String> {
        let pvc_owner = |name: &str| self.cluster_of_pvc(&key.namespace, name);
        let has_group = |name: &str, group: Option<&str>| {
            let rival = Key {
                namespace: key.namespace.clone(),
                name: name.to_owned(),
            };
            let found = self.cluster(&rival).and_then(Result::ok);
            found.is_some_and(|found| {
                let mut groups = found.spec.replica_groups.iter();
                group.is_none_or(|group| groups.any(|listed| listed.name == group))
            })
        };
        observe::name_conflict(&key.name, prefix, pvc_owner, has_group)
    }
}
