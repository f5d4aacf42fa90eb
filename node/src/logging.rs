//! Log output: JSON with the cluster, node and epoch on every line, or plain text.

use std::fmt;
use std::io::IsTerminal as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Args, ValueEnum};
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The cluster ID and node name added to every line.
static ORIGIN: OnceLock<(String, String)> = OnceLock::new();
/// The epoch of the adopted view.
static EPOCH: AtomicU64 = AtomicU64::new(0);

/// The log output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// The flags for the log output of a process that is no node.
#[derive(Debug, Args)]
#[command(next_help_heading = "Logging")]
pub struct Logging {
    /// Log output format.
    #[arg(long, env = "STANDBY_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,

    /// Log level: error, warn, info, debug or trace.
    #[arg(long, env = "STANDBY_LOG_LEVEL", default_value = "info", value_parser = log_filter)]
    log_level: String,
}

impl Logging {
    /// Starts logging for the command `name`.
    pub fn start(&self, cluster_id: Option<&str>, name: &str) -> anyhow::Result<()> {
        start(self.log_format, &self.log_level, cluster_id, name)
    }
}

/// Validates a log filter. A bare word must be a level: otherwise a typo would be taken for a
/// module name and silence all other modules.
pub(crate) fn log_filter(text: &str) -> Result<String, String> {
    let words = text.split(',').map(str::trim);
    let mut words = words.filter(|word| !word.is_empty() && !word.contains(['=', '[']));
    if let Some(word) = words.find(|word| word.parse::<LevelFilter>().is_err()) {
        return Err(format!(
            "{word:?} is not a log level; use error, warn, info, debug, trace or off, or \
             MODULE=LEVEL for one module"
        ));
    }
    let parsed = EnvFilter::try_new(text).map_err(|error| error.to_string());
    parsed.map(|_| text.to_owned())
}

/// Starts logging to standard error.
pub fn start(
    format: LogFormat,
    level: &str,
    cluster_id: Option<&str>,
    name: &str,
) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(level)
        .map_err(|error| anyhow::anyhow!("invalid --log-level {level:?}: {error}"))?;
    ORIGIN.get_or_init(|| (cluster_id.unwrap_or_default().to_owned(), name.to_owned()));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| standby_stderr::Stderr);
    match format {
        LogFormat::Json => lines.event_format(JsonLines).init(),
        LogFormat::Text => lines.with_ansi(std::io::stderr().is_terminal()).init(),
    }
    if let Some(notice) = standby_stderr::BUILD_NOTICE {
        tracing::info!("{notice}");
    }
    Ok(())
}

/// Sets the epoch for subsequent log lines.
pub fn set_epoch(epoch: u64) {
    EPOCH.store(epoch, Ordering::Relaxed);
}

/// Formats one flat JSON object per line. `tracing-subscriber`'s JSON format cannot add
/// process-wide fields.
struct JsonLines;

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let mut line = Map::new();
        if let Some((cluster, node)) = ORIGIN.get() {
            line.insert("cluster".into(), cluster.as_str().into());
            line.insert("node".into(), node.as_str().into());
        }
        line.insert("epoch".into(), EPOCH.load(Ordering::Relaxed).into());
        event.record(&mut Fields(&mut line));
        // Log collectors rely on these, so no field of the event replaces them.
        line.insert("timestamp".into(), time.into());
        line.insert("level".into(), event.metadata().level().as_str().into());
        line.insert("target".into(), event.metadata().target().into());
        writeln!(writer, "{}", Value::Object(line))
    }
}

/// Adds an event's own fields, which override the process-wide ones.
struct Fields<'a>(&'a mut Map<String, Value>);

impl Fields<'_> {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for Fields<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }
}

#[cfg(test)]
mod tests;
