//! Identifies a cluster.

use standby_operator_core::spec::validate::ValidatedCluster;

/// Namespace and name of a `StandbyCluster`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl Key {
    /// The key of `cluster`.
    pub fn of(cluster: &ValidatedCluster) -> Self {
        Self {
            namespace: cluster.namespace.clone(),
            name: cluster.name.clone(),
        }
    }
}
