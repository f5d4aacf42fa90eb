//! The parameters of a workload.

use serde::{Deserialize, Serialize};

use super::client::Target;

/// Where and how a workload writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The cluster to write to.
    pub target: Target,
    /// The number of writers, each with its own connection.
    pub writers: usize,
    /// Each writer's delay between puts, in milliseconds; 0 for none.
    pub pause_ms: u64,
    /// Whether writers use long connect and request timeouts. On a slow network no put completes
    /// within the default.
    #[serde(rename = "patient")]
    pub long_timeouts: bool,
    /// The length of each value in bytes.
    pub value_bytes: usize,
    /// The prefix of every key. No other client may write under it.
    pub prefix: String,
}

impl Plan {
    /// The default parameters, used by the demo and most tests.
    pub fn new(target: Target, prefix: &str) -> Self {
        Self {
            target,
            writers: 4,
            pause_ms: 2,
            long_timeouts: false,
            value_bytes: 64,
            prefix: format!("{prefix}/"),
        }
    }
}
