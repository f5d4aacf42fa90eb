//! The output of `standby-node archives`, which is a JSON array of [`Summary`].

use serde::{Deserialize, Serialize};

/// One archive below a namespace's directory in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The name of its cluster.
    pub name: String,
    /// The ID of its cluster.
    pub cluster_id: String,
    /// The first restorable time, if there is one.
    pub from: Option<String>,
    /// The last restorable time.
    pub until: Option<String>,
    /// Its size in the store.
    pub bytes: u64,
}
