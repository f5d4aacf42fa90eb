//! Arguments of `rewind`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use jiff::Timestamp;
use standby_core::input;
use standby_diagnosis::limits::{ROWS_DEFAULT, ROWS_MAX};
use standby_diagnosis::text::unescape;

use super::backup::tid;
use super::diagnosis::one_to;
use crate::limits::WAIT_BACKUP_DEFAULT;

/// Arguments of `rewind`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)))]
#[command(group(ArgGroup::new("keys").conflicts_with_all(["resume", "undo"])))]
#[allow(clippy::struct_excessive_bools, reason = "command-line flags")]
pub struct Rewind {
    /// The cluster.
    pub cluster: String,
    /// For etcd, one key, written as in the output: \xNN is a byte.
    #[arg(long, group = "keys", value_parser = key)]
    pub key: Option<Box<[u8]>>,
    /// For etcd, the keys with this prefix.
    #[arg(long, group = "keys", value_parser = key)]
    pub prefix: Option<Box<[u8]>>,
    /// All keys. A ZEO database is always rewound as a whole.
    #[arg(long, group = "keys")]
    pub all: bool,
    /// For etcd, go back to this revision.
    #[arg(long, group = "target", value_parser = clap::value_parser!(i64).range(1..))]
    pub revision: Option<i64>,
    /// Go back to this time, such as 2026-12-01T09:30:00Z, or in a preview 10m for ten minutes ago.
    #[arg(long, group = "target", value_parser = time)]
    pub time: Option<Time>,
    /// For ZEO, go back to the state after this transaction, in hexadecimal.
    #[arg(long, group = "target", value_parser = tid)]
    pub tid: Option<u64>,
    /// Go back to the state just before this etcd revision, or this ZEO transaction in hexadecimal.
    #[arg(long, group = "target", value_parser = position, value_name = "REVISION|TID")]
    pub before: Option<Position>,
    /// Take the data from this cluster, which was restored from a backup.
    #[arg(long, group = "target", value_name = "CLUSTER")]
    pub from: Option<String>,
    /// For etcd, finish the rewind that saved this file.
    #[arg(long, group = "target", value_name = "FILE")]
    pub resume: Option<PathBuf>,
    /// For etcd, undo the rewind that saved this file.
    #[arg(long, group = "target", value_name = "FILE")]
    pub undo: Option<PathBuf>,
    /// For etcd, only bring back deleted keys.
    #[arg(long, requires = "keys", conflicts_with_all = ["resume", "undo"])]
    pub missing_only: bool,
    /// For etcd, leave the keys that other clients change meanwhile, instead of stopping.
    #[arg(long)]
    pub skip_conflicts: bool,
    /// For etcd, write although other clients watch or write the keys, and see a partial result.
    #[arg(long)]
    pub with_clients: bool,
    /// For ZEO, accept a --from that shares no revision with the cluster.
    #[arg(long, requires = "from")]
    pub allow_unrelated: bool,
    /// For ZEO, do not check first that every reachable object and blob of the target can be loaded.
    #[arg(long)]
    pub skip_check: bool,
    /// Write the difference instead of only showing it. Needs --cluster.
    #[arg(long, requires = "confirm")]
    pub apply: bool,
    /// Repeat the cluster's full name, to guard against rewinding the wrong cluster.
    #[arg(long = "cluster", value_name = "NAMESPACE/NAME", requires = "apply")]
    pub confirm: Option<String>,
    /// For etcd, the file in which --apply first saves the old and new values; must not exist.
    /// Defaults to a name with the cluster and time in the current directory.
    #[arg(short, long, conflicts_with_all = ["resume", "undo"])]
    pub file: Option<PathBuf>,
    /// Rows in each table.
    #[arg(long, value_parser = one_to(ROWS_MAX), default_value_t = ROWS_DEFAULT, value_name = "N")]
    pub limit: usize,
    /// For etcd, a user who may read and write the keys. Defaults to root.
    #[arg(long, requires = "password_file")]
    pub user: Option<String>,
    /// A file with that user's password. Defaults to the Secret of spec.etcd.auth.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Maximum time to wait for the restore of a backup, if the history lacks the target.
    #[arg(long, value_parser = super::duration, default_value = WAIT_BACKUP_DEFAULT, value_name = "TIME")]
    pub timeout: Duration,
    /// Do not show progress.
    #[arg(short, long)]
    pub quiet: bool,
}

/// The value of `--time`.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    /// What it stands for in this run.
    pub at: Timestamp,
    /// Whether it was given as a duration, and so stands for another time in every run.
    pub is_relative: bool,
}

/// The value of `--before`, in each reading that it allows. The cluster's interface decides.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// As an etcd revision, in decimal.
    pub revision: Option<i64>,
    /// As a ZEO transaction ID, in hexadecimal.
    pub tid: Option<u64>,
}

fn time(text: &str) -> Result<Time, &'static str> {
    let at = super::time(text)?;
    let is_relative = input::time(text, Timestamp::UNIX_EPOCH) != Ok(at);
    Ok(Time { at, is_relative })
}

fn position(text: &str) -> Result<Position, &'static str> {
    match (text.parse().ok(), tid(text).ok()) {
        (None, None) => Err("must be an etcd revision, or at most 16 hexadecimal digits for ZEO"),
        (revision, tid) => Ok(Position { revision, tid }),
    }
}

/// Parses a key or prefix. An empty one is refused, so that an unset shell variable selects nothing.
fn key(text: &str) -> Result<Box<[u8]>, String> {
    if text.is_empty() {
        return Err("must not be empty; --all selects every key".to_owned());
    }
    Ok(unescape(text)?.into())
}
