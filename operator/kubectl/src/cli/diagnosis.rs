//! Arguments of `usage` and `top`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use standby_diagnosis::Grouping;
use standby_diagnosis::limits::{DEPTH_MAX, ROWS_DEFAULT, ROWS_MAX, TOP_MAX};
use standby_diagnosis::text::unescape;

/// Arguments of `usage`.
#[derive(Debug, Args)]
pub struct Usage {
    /// The cluster and what to count.
    #[command(flatten)]
    pub common: Diagnosis,
    /// The node to scan. Defaults to a healthy one that writes do not wait for.
    #[arg(long)]
    pub node: Option<String>,
}

/// Arguments of `top`.
#[derive(Debug, Args)]
pub struct Top {
    /// The cluster and what to count.
    #[command(flatten)]
    pub common: Diagnosis,
    /// How long to count, up to 10m.
    #[arg(long = "for", value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub duration: Duration,
}

/// Arguments of both verbs.
#[derive(Debug, Args)]
pub struct Diagnosis {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// Only keys or classes with this prefix, written as in the output: \xNN is a byte.
    #[arg(long, value_parser = prefix)]
    pub prefix: Option<Box<[u8]>>,
    /// For etcd, the number of key segments after the prefix that name a group. Defaults to 2.
    #[arg(long, value_parser = one_to(DEPTH_MAX), value_name = "N")]
    pub depth: Option<usize>,
    /// Rows in each table.
    #[arg(long, value_parser = one_to(ROWS_MAX), default_value_t = ROWS_DEFAULT, value_name = "N")]
    pub limit: usize,
    /// For etcd, a user with the root role. Defaults to root.
    #[arg(long, requires = "password_file")]
    pub user: Option<String>,
    /// A file with that user's password. Defaults to the Secret of spec.etcd.auth.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Do not show progress.
    #[arg(short, long)]
    pub quiet: bool,
}

pub(super) fn one_to(max: usize) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=max as u64)
}

fn prefix(text: &str) -> Result<Box<[u8]>, String> {
    Ok(Grouping::check_prefix(unescape(text)?)?.into())
}

fn duration(text: &str) -> Result<Duration, String> {
    let time = super::duration(text)?;
    if time.as_millis() == 0 || time > TOP_MAX {
        return Err(format!("must be from 1ms to 10m, was {text}"));
    }
    Ok(time)
}
