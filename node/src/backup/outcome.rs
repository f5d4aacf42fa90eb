//! A command's result, for the user and for the operator.

use serde::Serialize;

/// The container's termination message.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    /// One of the reasons in [`standby_control::archive`].
    pub reason: &'static str,
    pub message: String,
    /// The cluster whose archive was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    #[serde(flatten)]
    pub reached: Option<Reached>,
}

/// The state that was restored, in the source's terms.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reached {
    pub index: u64,
    pub mark: u64,
    pub duration_ms: u64,
}
