//! The node's flags that apply only to etcd.

use standby_interface::InterfaceOptions;

use crate::limits::{
    COMPACTION_RETENTION_MIN_MS, COMPACTION_RETENTION_MS, DEFAULT_QUOTA_BYTES,
    QUOTA_HEADROOM_BYTES, QUOTA_MIN_BYTES,
};

/// etcd's registered client port.
const CLIENT_PORT: u16 = 2379;

/// The flags of the etcd interface.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Options for --interface etcd")]
pub struct EtcdOptions {
    /// State size in bytes above which writes are refused. 0 means 2 GiB, as in etcd. half-disk
    /// means half of the disk space left after the log and journals, up to 2 GiB. Default: limited
    /// only by the disk.
    #[arg(long, env = "STANDBY_QUOTA_BACKEND_BYTES", value_name = "BYTES|half-disk", value_parser = quota)]
    pub quota_backend_bytes: Option<Quota>,

    /// Compact history older than this many milliseconds (at least 60000). 0 leaves compaction to
    /// clients. Default: compact only when the quota is nearly reached, or 0 with --standalone.
    #[arg(long, env = "STANDBY_AUTO_COMPACTION_RETENTION_MS", value_name = "MS", value_parser = retention_ms)]
    pub auto_compaction_retention_ms: Option<u64>,

    /// Interval in milliseconds between progress notifications, for watchers that request them.
    /// Default: 5 seconds.
    #[arg(long, env = "STANDBY_WATCH_PROGRESS_INTERVAL_MS", value_name = "MS",
          value_parser = clap::value_parser!(u64).range(100..))]
    pub watch_progress_interval_ms: Option<u64>,
}

impl EtcdOptions {
    /// How much history to keep.
    pub(super) fn retention(&self, standalone: bool) -> Retention {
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
        CLIENT_PORT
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
    let bytes = text.parse().map(Quota::Bytes);
    bytes.map_err(|_| "must be a number of bytes or half-disk".to_owned())
}

/// How much history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    /// Keep everything until a client compacts.
    All,
    /// Keep everything until the state nears its quota; then keep at most about a fifth of this
    /// many milliseconds.
    UntilNearQuota(u64),
    /// Keep this many milliseconds, or less when the state nears its quota.
    Milliseconds(u64),
}

fn retention_ms(text: &str) -> Result<u64, String> {
    let given = text.parse::<u64>().ok();
    let fits = |ms: &u64| *ms == 0 || *ms >= COMPACTION_RETENTION_MIN_MS;
    given
        .filter(fits)
        .ok_or_else(|| format!("must be 0, or at least {COMPACTION_RETENTION_MIN_MS}"))
}
