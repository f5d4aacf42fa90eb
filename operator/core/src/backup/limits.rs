//! Timeouts and bounds for backups. Names end in their unit.

/// Interval at which a cluster with backups is reconciled although nothing changed.
pub const POLL_MS: u64 = 5_000;
/// The archiver or mirror counts as silent once its last report is this old.
pub const REPORT_AGE_MAX_MS: u64 = 10_000;
/// How long `BackedUp` stays as it is while the archiver is silent or reconnects, as it does after
/// a failover, a restart or a change of the operator's leader. A mirror gets as long before `Stalled`.
pub const TROUBLE_TOLERATED_MS: u64 = 30_000;
/// By how much the archive's lag may exceed `archiveInterval`.
pub const LAG_TOLERATED_MS: i64 = 60_000;
/// Maximum number of commit indexes remembered for measuring the lag.
pub const LAG_SAMPLES_MAX: usize = 64;
/// How long a request waits for the archiver to notice a correction. The kubelet takes up to 90 s to
/// mount a new Secret.
pub const CORRECTION_MAX_MINUTES: i64 = 2;
/// A verification fails if its container has not started within this time.
pub const VERIFY_START_MAX_MINUTES: i64 = 15;
/// A verification fails if it has not finished within this time.
pub const VERIFY_RUN_MAX_HOURS: i64 = 24;
/// Delay before a failed verification is repeated.
pub const VERIFY_RETRY_HOURS: i64 = 1;
/// A restore no longer counts as failing once a new attempt has run for this long.
pub const RESTORE_RECOVERED_MINUTES: i64 = 5;
/// A due time that is further ahead of the operator's clock comes from a wrong clock.
pub const CLOCK_SKEW_MAX_MINUTES: i64 = 5;
/// The shortest life of a pod that is recreated because it may have missed its workload identity.
pub const IDENTITY_RETRY_MIN_SECONDS: i64 = 30;
/// The longest life of a pod that is recreated because it may have missed its workload identity.
pub const IDENTITY_RETRY_MAX_MINUTES: i64 = 10;
