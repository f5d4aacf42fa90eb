//! A command's result, for the user and for the operator.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use serde::Serialize;
use standby_archive::Result;

/// The container's termination message.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outcome {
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
pub(super) struct Reached {
    pub index: u64,
    pub mark: u64,
    pub duration_ms: u64,
}

/// Prints the result, and writes it as JSON to `termination_log`.
pub(super) fn report(result: Result<Outcome>, termination_log: Option<&Path>) -> ExitCode {
    // The exit code still tells the outcome if the output is closed.
    let (outcome, code) = match result {
        Ok(outcome) => {
            let _ = writeln!(std::io::stdout(), "{}", outcome.message);
            (outcome, ExitCode::SUCCESS)
        }
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            let outcome = Outcome {
                reason: error.reason,
                message: error.message,
                ..Outcome::default()
            };
            (outcome, ExitCode::FAILURE)
        }
    };
    let json = serde_json::to_string(&outcome).expect("plain structs serialize to JSON");
    if let Some(Err(error)) = termination_log.map(|path| std::fs::write(path, json)) {
        tracing::warn!(%error, "cannot write --termination-log");
    }
    code
}
