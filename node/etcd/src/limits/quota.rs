//! The quotas and automatic compaction.

/// Space excluded from a disk-derived quota: three log segments, the engine's journal (about 80
/// MiB), and the headroom that a merge leaves.
pub const QUOTA_HEADROOM_BYTES: u64 = 528 << 20;
/// Lower bound of a disk-derived quota.
pub const QUOTA_MIN_BYTES: u64 = 16 << 20;
/// Number of times per retention period that the current revision is sampled for compaction.
pub const COMPACTION_SAMPLES: usize = 10;
/// The retention period that sets the sampling interval when none is configured. All history is
/// then kept while there is space.
pub const COMPACTION_RETENTION_MS: u64 = 3_600_000;
/// Interval between checks for whether space pressure requires a compaction.
pub const COMPACTION_CHECK_MS: u64 = 5_000;
/// Maximum number of those checks between compactions of a state that stays full: one hour.
pub const COMPACTION_BACKOFF_CHECKS_MAX: u32 = 720;
/// Minimum configurable history retention.
pub const COMPACTION_RETENTION_MIN_MS: u64 = 60_000;
/// Minimum of `--auto-compaction-retention` as a duration.
pub const COMPACTION_PERIOD_MIN_MS: u64 = 1_000;
/// Interval between compactions by number of revisions. This is etcd's.
pub const COMPACTION_REVISIONS_INTERVAL_MS: u64 = 300_000;

/// Interval between quota checks, which also recompute a disk-derived quota.
pub const QUOTA_CHECK_MS: u64 = 1_000;

/// The versions that one step counts after a tenant's ranges have changed. Tests take many steps.
pub const LEDGER_VERSIONS_PER_STEP: usize = if cfg!(test) { 3 } else { 4_096 };
/// The smallest value of `--tenant-quota-bytes`.
pub const TENANT_QUOTA_MIN_BYTES: u64 = 1 << 20;
