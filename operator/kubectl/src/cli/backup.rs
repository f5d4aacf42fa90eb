//! The arguments of the verbs for backups.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use super::{ApplyFlags, duration};
use crate::limits;

/// Arguments of `backup`.
#[derive(Debug, Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value(limits::WAIT_BACKUP_DEFAULT)))]
pub struct Backup {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// Verify the newest base backup instead of taking one.
    #[arg(long)]
    pub verify: bool,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `backups`.
#[derive(Debug, Args)]
pub struct Backups {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// List the archives in the cluster's store that no cluster of its namespace owns.
    #[arg(long, group = "archives")]
    pub unowned: bool,
    /// Delete one of those archives for good. Needs --cluster.
    #[arg(long, value_name = "NAME/ID", value_parser = archive, group = "archives", requires = "confirm")]
    pub delete: Option<String>,
    /// Repeat the cluster's full name, to guard against deleting from the wrong store.
    #[arg(long = "cluster", value_name = "NAMESPACE/NAME", requires = "delete")]
    pub confirm: Option<String>,
    /// For --unowned and --delete, the manifest of a cluster that no longer exists; - is standard
    /// input. A temporary pod then accesses its store.
    #[arg(long, value_name = "FILE", requires = "archives")]
    pub from_file: Option<PathBuf>,
    /// The node image for that pod. Defaults to the manifest's spec.image.
    #[arg(long, requires = "from_file")]
    pub image: Option<String>,
}

/// Arguments of `restore`.
#[derive(Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct Restore {
    /// Name of the new cluster.
    pub name: String,
    /// The cluster whose backups to restore, as NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "CLUSTER", required_unless_present = "from_file")]
    pub from: Option<String>,
    /// The manifest of that cluster, if it no longer exists; - is standard input. --from then
    /// overrides its name.
    #[arg(long, value_name = "FILE")]
    pub from_file: Option<PathBuf>,
    /// Restore no write after this time, such as 2026-12-01T09:30:00Z, or 10m for ten minutes ago.
    /// Without a target, everything is restored.
    #[arg(long, group = "target", value_parser = super::time)]
    pub time: Option<Timestamp>,
    /// The last etcd revision to restore.
    #[arg(long, group = "target", value_parser = clap::value_parser!(i64).range(1..))]
    pub revision: Option<i64>,
    /// The last ZEO transaction to restore, in hexadecimal.
    #[arg(long, group = "target", value_parser = tid)]
    pub tid: Option<u64>,
    /// ID of the source, if several clusters of its name have backups.
    #[arg(long, value_name = "ID")]
    pub cluster_id: Option<String>,
    /// The history to restore, as listed by `backups`.
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    pub history: Option<i64>,
    /// Keep etcd's revision instead of raising it. Old clients must not connect to the new cluster.
    #[arg(long)]
    pub keep_revisions: bool,
    /// The new cluster takes the source's place, and so keeps its deletionProtection.
    /// Implied by --from-file if the source is gone.
    #[arg(long)]
    pub replaces_source: bool,
    /// Make a copy for looking around: one node without backups, which is deleted after a day.
    #[arg(long, conflicts_with = "replaces_source")]
    pub scratch: bool,
    /// Create the cluster instead of printing its manifest. Run it again to go on waiting.
    #[arg(long)]
    pub apply: bool,
    /// Wait until the new cluster is ready, the restore fails, or the operator asks for a choice.
    #[arg(long, requires = "apply")]
    pub wait: bool,
    /// Maximum time to wait, such as 90s or 5m.
    #[arg(long, value_parser = duration, default_value = limits::WAIT_BACKUP_DEFAULT, value_name = "TIME")]
    pub timeout: Duration,
}

fn archive(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let is_name = |part: &str| !part.is_empty() && part.chars().all(is_allowed);
    match text.split_once('/') {
        Some((name, id)) if is_name(name) && is_name(id) => Ok(text.to_owned()),
        _ => Err("must be NAME/ID, as --unowned lists it"),
    }
}

pub(super) fn tid(text: &str) -> Result<u64, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16)
        .map_err(|_| format!("must be at most 16 hexadecimal digits, was {text:?}"))
}
