//! The flags of `archive`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use standby_archive::limits::IDLE_INTERVALS;
use standby_archive::retention::Policy;
use standby_archive::{Error, Result, StoreOptions};
use standby_control::CONTROL_PORT;
use standby_control::archive::ORIGIN_VARIABLE;
use standby_core::feed::{Source, SourceKind};
use standby_core::lineage::Origin;
use standby_interface::units::parse_duration_ms;

use crate::config::InterfaceName;
use crate::limits::{ARCHIVE_BASE_EVERY_MS, ARCHIVE_INTERVAL_MS, ARCHIVE_LIST_EVERY_MS};
use crate::logging::Logging;

/// The flags of `archive`.
#[derive(Debug, Args)]
#[group(id = "archive")]
pub struct Options {
    /// The feed port of a node: a standalone node's --feed-listen. May be repeated. In Kubernetes,
    /// the operator names the sources instead.
    #[arg(long, value_name = "HOST:PORT")]
    source: Vec<String>,

    /// The cluster's ID. Omit it for a standalone node, whose archive is named after its volume.
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    pub(super) cluster_id: Option<String>,

    /// The client protocol to try first. The archiver takes the one that its source serves.
    #[arg(long, value_enum, default_value_t = InterfaceName::Etcd)]
    pub(super) interface: InterfaceName,

    /// The log is uploaded at least this often while there are writes.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = interval)]
    pub(super) interval: u64,

    /// Take a base backup when the newest is this old. Default: 24h with --source; otherwise the
    /// operator requests them.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_ms)]
    base_interval: Option<u64>,

    /// Any time this far back stays restorable. At least two base backups are kept.
    #[arg(long, value_name = "DURATION", default_value = "168h", value_parser = parse_duration_ms)]
    retention: u64,

    /// Also keep the last verified base backup and everything after it.
    #[arg(long)]
    keep_verified: bool,

    /// Expired objects are deleted only after this long, so that a running restore finds them.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_duration_ms)]
    deletion_delay: u64,

    /// The cluster from whose archive this one was restored. A later restore from the same --url
    /// then needs no cluster ID, unless that cluster kept running.
    #[arg(long, value_name = "ID")]
    pub(super) restored_from: Option<String>,

    /// What the cluster began with, as the operator describes it. The archive stores it. Default: what
    /// the archive has.
    #[arg(long, env = ORIGIN_VARIABLE, value_name = "JSON", value_parser = origin)]
    pub(super) origin: Option<Origin>,

    /// Listen address for the operator. Default: 0.0.0.0:2381 with --tls-dir.
    #[arg(long, value_name = "ADDRESS:PORT")]
    control_listen: Option<SocketAddr>,

    /// Directory with tls.crt, tls.key and ca.crt for the control port.
    #[arg(long, value_name = "DIR")]
    pub(super) tls_dir: Option<PathBuf>,

    /// Directory with tls.crt, tls.key and ca.crt of the cluster's feed CA. Without it, the feed is
    /// read without TLS.
    #[arg(long, value_name = "DIR")]
    pub(super) site_dir: Option<PathBuf>,

    #[command(flatten)]
    pub(super) store: StoreOptions,
    #[command(flatten)]
    pub(super) logging: Logging,
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let fits = !text.is_empty() && text.chars().all(is_valid);
    fits.then(|| text.to_owned())
        .ok_or("must consist of letters, digits, - and _")
}

fn origin(text: &str) -> Result<Origin, String> {
    serde_json::from_str(text).map_err(|error| format!("must be the JSON of an origin: {error}"))
}

fn interval(text: &str) -> Result<u64, String> {
    let given = Some(parse_duration_ms(text)?).filter(|ms| ARCHIVE_INTERVAL_MS.contains(ms));
    let (min, max) = ARCHIVE_INTERVAL_MS.into_inner();
    given.ok_or_else(|| format!("must be from {min}ms to {max}ms"))
}

impl Options {
    pub(super) fn check(&self) -> Result<()> {
        let address = self.control_address();
        let refusal = if self.store.url.is_none() {
            "--url is required"
        } else if self.source.is_empty() && address.is_none() {
            "--source is required, unless an operator connects to --control-listen"
        } else if self.base_interval.is_some_and(|ms| ms < self.interval) {
            "--base-interval must be at least --interval"
        } else {
            return Ok(());
        };
        Err(Error::configuration(refusal))
    }

    /// The time between two tips of an idle archive.
    pub(super) fn idle_period(&self) -> Duration {
        Duration::from_millis(self.interval) * IDLE_INTERVALS
    }

    /// The longest time between two cleanups.
    pub(super) fn cleanup_period(&self) -> Duration {
        Duration::from_millis(ARCHIVE_LIST_EVERY_MS.min(self.deletion_delay))
    }

    pub(super) fn policy(&self) -> Policy {
        Policy {
            window_ms: self.retention,
            delay_ms: self.deletion_delay,
            keep_verified: self.keep_verified,
        }
    }

    pub(super) fn control_address(&self) -> Option<SocketAddr> {
        let default = SocketAddr::from(([0, 0, 0, 0], CONTROL_PORT));
        self.control_listen
            .or(self.tls_dir.as_ref().map(|_| default))
    }

    pub(super) fn sources(&self) -> Vec<Source> {
        let source = |address: &String| Source {
            name: address.clone(),
            address: address.clone(),
            kind: SourceKind::Remote,
        };
        self.source.iter().map(source).collect()
    }

    pub(super) fn base_interval_ms(&self) -> Option<u64> {
        let default = (!self.source.is_empty()).then_some(ARCHIVE_BASE_EVERY_MS);
        self.base_interval.or(default)
    }
}
