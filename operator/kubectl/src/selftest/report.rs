//! The checks, their findings, and the output of a run.

use std::io::Write;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;
use standby_api::StandbyCluster;

use crate::cli::Format;
use crate::document::Header;
use crate::error::{Error, Result};
use crate::output::{Output, note};
use crate::progress::ProgressLine;
use crate::render::Render;
use crate::text::one_line;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Check {
    Leftovers,
    Settings,
    Webhooks,
    Operator,
    Cluster,
    Clients,
    Relay,
    Endpoints,
    Sidecar,
    NetworkPolicy,
    Disk,
    Latency,
    Switchover,
    Kill,
    Freeze,
    Data,
    Fallback,
    Cleanup,
}

impl Check {
    /// The checks that a failure or an interruption can keep from running.
    const SKIPPABLE: [Self; 15] = [
        Self::Webhooks,
        Self::Operator,
        Self::Cluster,
        Self::Clients,
        Self::Relay,
        Self::Endpoints,
        Self::Sidecar,
        Self::NetworkPolicy,
        Self::Disk,
        Self::Latency,
        Self::Switchover,
        Self::Kill,
        Self::Freeze,
        Self::Data,
        Self::Fallback,
    ];
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Passed,
    Warning,
    Failed,
    Skipped,
}

/// The result of a check.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Finding {
    outcome: Outcome,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_ms: Option<u128>,
    #[serde(skip)]
    exit_code: u8,
}

/// A step of a check. Its error ends the check, and is usually a failure.
pub(super) type Step<T = Finding> = std::result::Result<T, Finding>;

impl Finding {
    pub fn passed(message: impl Into<String>) -> Self {
        Self {
            outcome: Outcome::Passed,
            message: message.into(),
            remedy: None,
            pause_ms: None,
            exit_code: 0,
        }
    }

    pub fn skipped(message: impl Into<String>) -> Self {
        Self {
            outcome: Outcome::Skipped,
            ..Self::passed(message)
        }
    }

    pub fn warning(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            outcome: Outcome::Warning,
            remedy: Some(remedy.into()),
            ..Self::passed(message)
        }
    }

    pub fn failed(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            outcome: Outcome::Failed,
            exit_code: 1,
            ..Self::warning(message, remedy)
        }
    }

    pub fn with_pause(self, pause: Duration) -> Self {
        Self {
            pause_ms: Some(pause.as_millis()),
            ..self
        }
    }
}

impl From<Error> for Finding {
    fn from(error: Error) -> Self {
        Self {
            outcome: Outcome::Failed,
            remedy: error.hint(),
            exit_code: error.exit_code(),
            ..Self::passed(error.to_string())
        }
    }
}

#[derive(Serialize)]
struct Row {
    name: Check,
    #[serde(flatten)]
    finding: Finding,
}

#[derive(Serialize)]
struct SelftestDocument {
    #[serde(flatten)]
    header: Header,
    /// Whether the run was complete, and no check failed.
    ok: bool,
    checks: Vec<Row>,
}

impl Render for SelftestDocument {
    fn render(&self, _: Timestamp) -> String {
        let count = |outcome| {
            self.checks
                .iter()
                .filter(|row| row.finding.outcome == outcome)
                .count()
        };
        let [passed, warned, failed, skipped] = [
            Outcome::Passed,
            Outcome::Warning,
            Outcome::Failed,
            Outcome::Skipped,
        ]
        .map(count);
        format!("\n{passed} passed, {warned} with a warning, {failed} failed, {skipped} skipped\n")
    }
}

/// Prints each finding at once. With JSON or YAML, those lines go to standard error.
pub(super) struct Report<'a, W> {
    document: SelftestDocument,
    output: &'a mut Output<W>,
    /// The wait for the next finding.
    progress: Option<ProgressLine>,
}

impl<'a, W: Write> Report<'a, W> {
    pub fn new(cluster: &StandbyCluster, output: &'a mut Output<W>) -> Self {
        let document = SelftestDocument {
            header: Header::of("Selftest", cluster),
            ok: true,
            checks: Vec::new(),
        };
        Self {
            document,
            output,
            progress: None,
        }
    }

    /// Returns `false` if the check has failed.
    pub fn record(&mut self, name: Check, step: Step) -> Result<bool> {
        let (Ok(finding) | Err(finding)) = step;
        let [outcome, check] = [json!(finding.outcome), json!(name)]
            .map(|word| word.as_str().unwrap_or_default().to_owned());
        self.print(&format!("{outcome:9}{check:16}{}", finding.message))?;
        if let Some(remedy) = &finding.remedy {
            self.print(&format!("{:25}remedy: {remedy}", ""))?;
        }
        self.progress = Some(ProgressLine::start(format!(
            "running the check after {check}"
        )));
        let is_ok = finding.outcome != Outcome::Failed;
        self.document.ok &= is_ok;
        self.document.checks.push(Row { name, finding });
        Ok(is_ok)
    }

    pub fn skip_remaining(&mut self, why: &str) -> Result<()> {
        for check in Check::SKIPPABLE {
            if self.document.checks.iter().all(|row| row.name != check) {
                self.document.ok = false;
                self.record(check, Ok(Finding::skipped(why)))?;
            }
        }
        Ok(())
    }

    /// Prints the summary, and returns the exit code.
    pub fn finish(self) -> Result<u8> {
        self.output.document(&self.document)?;
        let codes = self.document.checks.iter().map(|row| row.finding.exit_code);
        Ok(codes.fold(u8::from(!self.document.ok), u8::max))
    }

    fn print(&mut self, line: &str) -> Result<()> {
        if self.output.format() == Format::Text {
            return self.output.write(&(one_line(line) + "\n"));
        }
        note(line);
        Ok(())
    }
}
