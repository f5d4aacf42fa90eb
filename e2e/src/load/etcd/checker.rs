//! Runs the history checker on a recorded history. The checker is a Go program
//! (`e2e/go/judge`), so that it can use etcd's robustness packages and porcupine.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::record::Record;
use crate::command;
use crate::error::{Error, Result, ensure};
use crate::limits::{CHECKER_SEARCH_TIMEOUT, CHECKER_TIMEOUT};
use crate::load::checked::Outcome;
use crate::paths::cache_directory;
use crate::programs;
use crate::progress::Progress;
use standby_workload::now_us;

/// The checker's result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Whether every check passed.
    pub clean: bool,
    /// The number of requests.
    pub operations: usize,
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of writes whose outcome the client never learned.
    pub in_doubt: usize,
    /// The number of in-doubt writes that took effect.
    #[serde(rename = "doubtHappened")]
    pub in_doubt_applied: usize,
    /// The number of reads.
    pub reads: usize,
    /// The number of events across all watches.
    pub watch_events: usize,
    /// The number of revisions created.
    pub revisions: usize,
    /// The number of acknowledged compactions.
    #[serde(default)]
    pub compactions: usize,
    /// The number of acknowledged lease revocations.
    #[serde(default)]
    pub revocations: usize,
    /// The result of porcupine's linearizability check.
    pub linearizable: String,
    /// The result of etcd's watch checks.
    pub watch: String,
    /// The result of checking reads at older revisions.
    pub serializable: String,
    /// The checking time in seconds.
    pub seconds: f64,
    /// Descriptions of the violations.
    pub problems: Option<Vec<String>>,
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} acknowledged ({} compactions, {} revocations), {} in doubt ({} applied), \
             {} reads, {} events; checked in {:.1} s",
            self.acknowledged,
            self.compactions,
            self.revocations,
            self.in_doubt,
            self.in_doubt_applied,
            self.reads,
            self.watch_events,
            self.seconds
        )
    }
}

impl Verdict {
    /// Returns the violations as an error, if there are any.
    pub fn must_be_clean(&self) -> Result<()> {
        ensure(self.clean, || {
            format!("the history is not clean: {:?}", self.problems)
        })
    }
}

impl From<Verdict> for Outcome {
    fn from(verdict: Verdict) -> Self {
        Self {
            acknowledged: verdict.acknowledged,
            in_doubt: verdict.in_doubt,
            reads: verdict.reads,
            watch_events: verdict.watch_events,
            summary: verdict.to_string(),
            // `check_history` adds at least one problem to a verdict that is not clean.
            problems: verdict
                .problems
                .filter(|_| !verdict.clean)
                .unwrap_or_default(),
        }
    }
}

/// Checks a history. One with violations is kept in the cache directory, with a visualization.
pub async fn check_history(record: &Record, name: &str) -> Result<Verdict> {
    let program = programs::build_history_checker(&Progress::new())?.path("judge");
    let directory = cache_directory().join("histories");
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let file = |end: &str| directory.join(format!("{name}-{}.{end}", now_us()));
    let history = file("json");
    let verdict = file("verdict.json");
    let visualization = file("html");
    std::fs::write(&history, serde_json::to_vec(record)?)
        .map_err(Error::file("write", &history))?;
    let output = request(&program, &history, &verdict, &visualization).await?;
    let text = std::fs::read(&verdict).map_err(Error::file("read", &verdict))?;
    let mut found: Verdict = serde_json::from_slice(&text)?;
    if found.clean {
        for file in [history, verdict] {
            std::fs::remove_file(&file).map_err(Error::file("remove", &file))?;
        }
    } else {
        let problems = found.problems.get_or_insert_default();
        problems.push(format!("kept in {}", history.display()));
        if !output.is_empty() {
            let text: String = output.chars().take(OUTPUT_MAX_CHARS).collect();
            problems.push(text);
        }
    }
    Ok(found)
}

/// The maximum number of characters shown of the checker's output.
const OUTPUT_MAX_CHARS: usize = 2_000;

async fn request(
    program: &Path,
    history: &PathBuf,
    verdict: &PathBuf,
    visualization: &PathBuf,
) -> Result<String> {
    let mut command = Command::new(program);
    command.arg("-history").arg(history);
    command.arg("-verdict").arg(verdict);
    command.arg("-picture").arg(visualization);
    let limit = format!("-limit={}s", CHECKER_SEARCH_TIMEOUT.as_secs());
    command.arg(limit);
    command::output(command, CHECKER_TIMEOUT).await
}
