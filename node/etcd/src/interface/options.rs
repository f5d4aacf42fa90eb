//! The node's flags that apply only to etcd.

use std::ops::RangeInclusive;
use std::time::Duration;

use standby_interface::InterfaceOptions;
use standby_interface::units::{parse_count, parse_milliseconds, parse_size};

use super::listen::ListenOptions;
use super::retention::{CompactionOptions, Retention};
use crate::auth::AuthOptions;
use crate::limits::{
    COMPACTION_RETENTION_MIN_MS, COMPACTION_RETENTION_MS, DEFAULT_QUOTA_BYTES,
    MAX_REQUEST_BYTES_RANGE, MAX_TXN_OPS_RANGE, MEMORY_REQUEST_DIVISOR, QUOTA_HEADROOM_BYTES,
    QUOTA_MIN_BYTES, TENANT_QUOTA_MIN_BYTES, WATCH_PROGRESS_INTERVAL_MIN_MS,
};
use crate::services::node::RequestLimits;

/// The flags of the etcd interface.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Options for --interface etcd")]
pub struct EtcdOptions {
    /// State size above which writes are refused, such as 8Gi. 0 means 2 GiB, as in etcd. half-disk
    /// means half of the disk space left after the log and journals, up to 2 GiB. Default: limited
    /// only by the disk.
    #[arg(long, env = "STANDBY_QUOTA_BACKEND_BYTES", value_name = "BYTES|half-disk", value_parser = quota,
          allow_negative_numbers = true)]
    pub quota_backend_bytes: Option<Quota>,

    /// What each user without the root role may store, with its history, such as 400Mi. It takes effect
    /// while authentication is enabled, and needs automatic compaction by age.
    #[arg(long, env = "STANDBY_TENANT_QUOTA_BYTES", value_name = "SIZE", value_parser = tenant_quota)]
    pub tenant_quota_bytes: Option<u64>,

    /// Compact history older than this: milliseconds or a duration such as 1h, at least 1m. 0 leaves
    /// compaction to clients. Default: compact once the database takes 75 % of the quota, or 0
    /// with --standalone.
    #[arg(long, env = "STANDBY_AUTO_COMPACTION_RETENTION_MS", value_name = "MS", value_parser = retention_ms)]
    pub auto_compaction_retention_ms: Option<u64>,

    /// etcd's flags for the same purpose.
    #[command(flatten)]
    pub compaction: CompactionOptions,

    /// Interval between progress notifications, for watchers that request them: milliseconds or a
    /// duration such as 30s. Default: 5s.
    #[arg(long, env = "STANDBY_WATCH_PROGRESS_INTERVAL_MS", value_name = "MS",
          visible_alias = "watch-progress-notify-interval",
          value_parser = progress_interval_ms)]
    pub watch_progress_interval_ms: Option<u64>,

    /// Size of the largest write request, from 1Ki to 16Mi. Default: 1.5Mi, as in etcd.
    #[arg(long, env = "STANDBY_MAX_REQUEST_BYTES", value_name = "SIZE",
          value_parser = |text: &str| within(parse_size(text)?, MAX_REQUEST_BYTES_RANGE))]
    pub max_request_bytes: Option<usize>,

    /// Maximum number of operations in a transaction. Default: 128, as in etcd.
    #[arg(long, env = "STANDBY_MAX_TXN_OPS", value_name = "COUNT",
          value_parser = |text: &str| within(parse_count(text)?, MAX_TXN_OPS_RANGE))]
    pub max_txn_ops: Option<usize>,

    /// Authentication.
    #[command(flatten)]
    pub auth: AuthOptions,

    /// Where and how to listen.
    #[command(flatten)]
    pub listen: ListenOptions,

    /// The node's memory limit in bytes, from `--memory-limit` or its cgroup.
    #[arg(skip)]
    pub memory_limit: Option<u64>,
}

impl EtcdOptions {
    /// The limits of a request.
    #[must_use]
    pub fn request_limits(&self) -> RequestLimits {
        let default = RequestLimits::default();
        let fitting = self
            .memory_limit
            .map(|limit| limit / MEMORY_REQUEST_DIVISOR);
        let fitting = fitting.and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = self.max_request_bytes.unwrap_or(default.bytes);
        RequestLimits {
            bytes: bytes.min(fitting.unwrap_or(usize::MAX)),
            txn_ops: self.max_txn_ops.unwrap_or(default.txn_ops),
            tenant_quota_bytes: self.tenant_quota_bytes,
            retention: match self.retention(false) {
                Retention::Milliseconds(ms) => Duration::from_millis(ms),
                _ => default.retention,
            },
        }
    }

    /// How much history to keep.
    pub(super) fn retention(&self, standalone: bool) -> Retention {
        // `check` has refused invalid flags.
        if let Ok(Some(retention)) = self.compaction.retention() {
            return retention;
        }
        match self.auto_compaction_retention_ms {
            Some(0) => Retention::All,
            Some(retention_ms) => Retention::Milliseconds(retention_ms),
            None if standalone => Retention::All,
            None => Retention::UntilNearQuota(COMPACTION_RETENTION_MS),
        }
    }
}

impl InterfaceOptions for EtcdOptions {
    fn client_port(&self) -> u16 {
        standby_core::route::ETCD_PORT
    }

    fn check(&self, standalone: bool) -> Result<(), String> {
        self.listen.check(standalone)?;
        if self.compaction.retention()?.is_some() && self.auto_compaction_retention_ms.is_some() {
            let both = "--auto-compaction-retention and --auto-compaction-retention-ms";
            return Err(format!("{both} are alternatives; give only one"));
        }
        if self.tenant_quota_bytes.is_some()
            && !matches!(self.retention(standalone), Retention::Milliseconds(_))
        {
            let problem = "--tenant-quota-bytes needs compaction by age, such as --auto-compaction-retention=5m, \
                           because a deletion frees nothing until it is compacted";
            return Err(problem.to_owned());
        }
        Ok(())
    }
}

/// The limit on the state's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// A fixed number of bytes.
    Bytes(u64),
    /// Half of the disk space left after the log and journals, so that the whole state can be
    /// rewritten next to the old copy. Capped at etcd's default quota.
    HalfDisk,
}

impl Quota {
    /// The quota in bytes on a disk of `disk_bytes`.
    #[must_use]
    pub fn bytes(self, disk_bytes: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::HalfDisk => (disk_bytes.saturating_sub(QUOTA_HEADROOM_BYTES) / 2)
                .clamp(QUOTA_MIN_BYTES, DEFAULT_QUOTA_BYTES),
        }
    }
}

fn quota(text: &str) -> Result<Quota, String> {
    if text == "half-disk" {
        return Ok(Quota::HalfDisk);
    }
    let bytes = parse_size(text).map(Quota::Bytes);
    bytes.map_err(|expected| format!("{expected}, or half-disk"))
}

fn tenant_quota(text: &str) -> Result<u64, String> {
    let given = Some(parse_size(text)?).filter(|bytes| *bytes >= TENANT_QUOTA_MIN_BYTES);
    given.ok_or_else(|| "must be at least 1Mi".to_owned())
}

fn within(given: u64, range: RangeInclusive<usize>) -> Result<usize, String> {
    let given = usize::try_from(given)
        .ok()
        .filter(|number| range.contains(number));
    given.ok_or_else(|| format!("must be from {} to {}", range.start(), range.end()))
}

fn progress_interval_ms(text: &str) -> Result<u64, String> {
    let given = Some(parse_milliseconds(text)?).filter(|ms| *ms >= WATCH_PROGRESS_INTERVAL_MIN_MS);
    given.ok_or_else(|| format!("must be at least {WATCH_PROGRESS_INTERVAL_MIN_MS} ms"))
}

fn retention_ms(text: &str) -> Result<u64, String> {
    let given = Some(parse_milliseconds(text)?);
    let fits = |ms: &u64| *ms == 0 || *ms >= COMPACTION_RETENTION_MIN_MS;
    given
        .filter(fits)
        .ok_or_else(|| format!("must be 0, or at least {COMPACTION_RETENTION_MIN_MS} ms"))
}
