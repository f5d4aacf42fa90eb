//! The cache of the operator's own Secrets and `NetworkPolicy`s. It holds only their names and versions, and
//! tells when to look at them again.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher;

use super::stores::{NameIndex, Scoped};
use super::synced::SyncTracker;
use super::watch::Watch;
use crate::key::Key;

/// The objects that decide who gets in. The operator's readiness does not depend on them, because no
/// failover may wait for them.
pub struct Guards {
    secrets: Scoped<PartialObjectMeta<Secret>>,
    secrets_of: NameIndex,
    policies: Scoped<PartialObjectMeta<NetworkPolicy>>,
    policies_of: NameIndex,
    synced: SyncTracker,
}

impl Guards {
    pub(super) fn start(watch: &Watch<'_>, own: &watcher::Config) -> Self {
        let synced = SyncTracker::default();
        let watch = Watch {
            synced: &synced,
            ..*watch
        };
        let (secrets_of, policies_of) = (NameIndex::default(), NameIndex::default());
        let (secrets, policies) = (secrets_of.clone(), policies_of.clone());
        Self {
            secrets: watch.scoped(own, move |secret, gone| secrets.saw(secret, gone)),
            policies: watch.scoped(own, move |policy, gone| policies.saw(policy, gone)),
            secrets_of,
            policies_of,
            synced,
        }
    }

    /// A hash that changes with any of the cluster's objects, once they have been listed.
    #[must_use]
    pub fn versions(&self, key: &Key) -> Option<u64> {
        if !self.synced.is_synced(&key.namespace) || !self.synced.is_synced_cluster_wide() {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        for secret in self.secrets_of.objects(key, &self.secrets) {
            secret.metadata.resource_version.hash(&mut hasher);
        }
        for policy in self.policies_of.objects(key, &self.policies) {
            policy.metadata.resource_version.hash(&mut hasher);
        }
        Some(hasher.finish())
    }
}
