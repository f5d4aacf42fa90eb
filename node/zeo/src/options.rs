//! The flags of the ZEO server.

use std::path::PathBuf;
use std::time::Duration;

use clap::ArgAction;
use croner::Cron;
use croner::parser::{CronParser, Seconds};
use standby_core::input;

/// The encoding that the server announces to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum WireEncoding {
    /// Protocol Z5, which every client supports.
    Pickle,
    /// Protocol M5. Clients need the msgpack package.
    Msgpack,
}

/// The flags of the ZEO server.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct ServerOptions {
    /// Message encoding.
    #[arg(long = "zeo-encoding", env = "STANDBY_ZEO_ENCODING", value_enum, ignore_case = true,
          default_value_t = WireEncoding::Pickle)]
    pub encoding: WireEncoding,

    /// The storage name that clients ask for.
    #[arg(long = "zeo-storage", env = "STANDBY_ZEO_STORAGE", value_name = "NAME", default_value = "1",
          value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub storage: String,

    /// How long a client may hold the commit lock between its vote and its finish before it is
    /// disconnected.
    #[arg(long = "zeo-transaction-timeout", env = "STANDBY_ZEO_TRANSACTION_TIMEOUT",
          value_name = "DURATION", default_value = "300s", value_parser = duration)]
    pub transaction_timeout: Duration,

    /// Whether the server merges conflicting changes of BTrees buckets and sets. If false, clients
    /// merge them, which holds up other commits.
    #[arg(long = "zeo-merge-btrees", env = "STANDBY_ZEO_MERGE_BTREES", value_name = "BOOL",
          default_value_t = true, action = ArgAction::Set)]
    pub merge_btrees: bool,

    /// Whether a pack removes unreachable objects. Set to false if other databases refer to this one.
    #[arg(long = "zeo-pack-gc", env = "STANDBY_ZEO_PACK_GC", value_name = "BOOL",
          default_value_t = true, action = ArgAction::Set)]
    pub pack_gc: bool,

    /// Whether every pack passes over references to missing objects instead of failing. It then
    /// removes the objects that only the missing ones referred to.
    #[arg(long = "zeo-pack-allow-dangling-references",
          env = "STANDBY_ZEO_PACK_ALLOW_DANGLING_REFERENCES", value_name = "BOOL",
          default_value_t = false, action = ArgAction::Set)]
    pub pack_allow_dangling_references: bool,

    /// When to pack, as five cron fields in UTC. Default: only when a client asks.
    #[arg(long = "zeo-pack-schedule", env = "STANDBY_ZEO_PACK_SCHEDULE", value_name = "CRON",
          value_parser = schedule)]
    pub pack_schedule: Option<Cron>,

    /// Days of history that a scheduled pack keeps.
    #[arg(
        long = "zeo-pack-keep-days",
        env = "STANDBY_ZEO_PACK_KEEP_DAYS",
        value_name = "DAYS",
        default_value_t = 7
    )]
    pub pack_keep_days: u32,

    /// How many transactions a reconnecting client may have missed and still keep its cache.
    #[arg(
        long = "zeo-invalidation-queue-size",
        env = "STANDBY_ZEO_INVALIDATION_QUEUE_SIZE",
        value_name = "TRANSACTIONS",
        default_value_t = 10_000
    )]
    pub invalidation_queue_size: usize,

    /// A client that was last up to date within this time keeps its cache, however many
    /// transactions it has missed.
    #[arg(long = "zeo-invalidation-age", env = "STANDBY_ZEO_INVALIDATION_AGE",
          value_name = "DURATION", value_parser = duration)]
    pub invalidation_age: Option<Duration>,

    /// Classes that cannot resolve conflicts, comma-separated; a trailing * matches any suffix. An
    /// undo that needs to merge later changes of one fails with an undo error. For other classes the
    /// client attempts the merge, and raises a conflict error if it cannot.
    #[arg(
        long = "zeo-undo-unresolvable",
        env = "STANDBY_ZEO_UNDO_UNRESOLVABLE",
        value_name = "CLASSES",
        value_delimiter = ',',
        default_value = "persistent.*,Persistence.*"
    )]
    pub undo_unresolvable: Vec<String>,

    /// Refuse read-write clients. Only with --standalone.
    #[arg(long = "zeo-read-only", env = "STANDBY_ZEO_READ_ONLY")]
    pub read_only: bool,

    /// Accept blobs that clients place in the blob directory. Only with --standalone.
    #[arg(long = "zeo-shared-blob-dir", env = "STANDBY_ZEO_SHARED_BLOB_DIR")]
    pub shared_blob_dir: bool,

    /// Whether blobs are supported. May be false only with --standalone.
    #[arg(long = "zeo-blobs", env = "STANDBY_ZEO_BLOBS", value_name = "BOOL",
          default_value_t = true, action = ArgAction::Set)]
    pub blobs: bool,

    /// Also append client events to this file, in runzeo's format. Only with --standalone.
    #[arg(
        long = "zeo-log-file",
        env = "STANDBY_ZEO_LOG_FILE",
        value_name = "FILE"
    )]
    pub log_file: Option<PathBuf>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            encoding: WireEncoding::Pickle,
            storage: "1".to_owned(),
            transaction_timeout: Duration::from_mins(5),
            merge_btrees: true,
            pack_gc: true,
            pack_allow_dangling_references: false,
            pack_schedule: None,
            pack_keep_days: 7,
            invalidation_queue_size: 10_000,
            invalidation_age: None,
            undo_unresolvable: vec!["persistent.*".to_owned(), "Persistence.*".to_owned()],
            read_only: false,
            shared_blob_dir: false,
            blobs: true,
            log_file: None,
        }
    }
}

impl ServerOptions {
    /// Validates what clap cannot check. The error names the flag.
    pub fn check(&self, standalone: bool) -> Result<(), String> {
        let standalone_only = [
            (self.read_only, "--zeo-read-only"),
            (self.shared_blob_dir, "--zeo-shared-blob-dir"),
            (!self.blobs, "--zeo-blobs false"),
            (self.log_file.is_some(), "--zeo-log-file"),
        ];
        match standalone_only.iter().find(|(given, _)| *given) {
            Some((_, flag)) if !standalone => Err(format!("{flag} requires --standalone")),
            _ if self.shared_blob_dir && !self.blobs => {
                Err("--zeo-shared-blob-dir cannot be used with --zeo-blobs false".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// Parses a duration with units, or plain seconds as in `zeo.conf`.
fn duration(text: &str) -> Result<Duration, String> {
    let parsed = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => input::duration(text).ok(),
    };
    (parsed.filter(|duration| !duration.is_zero()))
        .ok_or_else(|| "expected a positive duration such as 30s, 5m or 1h30m".to_owned())
}

fn schedule(text: &str) -> Result<Cron, String> {
    let parser = CronParser::builder().seconds(Seconds::Disallowed).build();
    parser.parse(text).map_err(|error| {
        format!("expected five cron fields (minute hour day month weekday): {error}")
    })
}

#[cfg(test)]
mod tests;
