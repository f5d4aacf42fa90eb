//! A command's result, for the user and for the operator.

use serde::Serialize;
use standby_core::lineage::Survey;

use crate::limits::TERMINATION_MESSAGE_BYTES_MAX;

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
    /// The fingerprint of what the source holds, or of what was copied from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The time of the last write in that data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_write_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survey: Option<Survey>,
}

impl Outcome {
    /// The JSON, with as much of the message as fits. Kubernetes would truncate it to invalid JSON.
    pub fn into_json(mut self) -> String {
        loop {
            let json = serde_json::to_string(&self).expect("plain structs serialize to JSON");
            let excess = json.len().saturating_sub(TERMINATION_MESSAGE_BYTES_MAX);
            if excess == 0 || self.message.is_empty() {
                return json;
            }
            let kept = self.message.len().saturating_sub(excess);
            self.message
                .truncate(self.message.floor_char_boundary(kept));
        }
    }
}

/// The clause of a message that gives the time of the last write.
pub(super) fn describe_last_write(unix_ms: Option<u64>) -> String {
    match unix_ms {
        Some(unix_ms) => format!(
            "its last write was at {}",
            standby_archive::rfc3339(unix_ms)
        ),
        None => "the time of its last write is unknown".to_owned(),
    }
}

/// The state that was restored, in the source's terms.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reached {
    pub index: u64,
    pub mark: u64,
    pub duration_ms: u64,
}
