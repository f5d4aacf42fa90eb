//! Leases, locks and elections.

/// Maximum lease TTL in seconds.
pub const MAX_LEASE_TTL_S: i64 = 9_000_000_000;
/// Minimum lease TTL in seconds. Shorter TTLs are raised to it.
pub const MIN_LEASE_TTL_S: i64 = 2;
/// The TTL of a lease that only a mirrored key names. The cutover replaces it, so it runs only in a
/// restored backup.
pub const PLACEHOLDER_LEASE_TTL_S: i64 = 3_600;
/// Time added to every lease's TTL after a promotion.
pub const LEASE_PROMOTION_GRACE_MS: u64 = 1_000;
/// A longer gap between two proofs of primacy counts as time in which clients could not renew their
/// leases.
pub const LEASE_PROOF_GAP_MS: u64 = 1_000;
/// Interval between checks for expired leases.
pub const LEASE_TICK_MS: u64 = 500;
/// Maximum number of leases revoked per second on expiry.
pub const LEASE_EXPIRIES_PER_S: usize = 1_000;
/// Maximum number of concurrent revocations of expired leases.
pub const LEASE_EXPIRIES_IN_FLIGHT: usize = 64;
/// Delay before a failed revocation of an expired lease is retried.
pub const LEASE_EXPIRY_RETRY_MS: u64 = 3_000;
/// Number of recent grants and revocations kept for the lessor. If it falls further behind, it
/// rescans all leases.
pub const LEASE_CHANGES_KEPT: usize = 4_096;
/// How long a keep-alive waits for an expired lease to be revoked.
pub const LEASE_REVOKE_WAIT_MS: u64 = 5_000;
/// How long a lease request waits for the role to become `Primary` after primacy was proven. This
/// is normally immediate, unless the standby is lost at that moment.
pub const ROLE_UPDATE_WAIT_MS: u64 = 5_000;
/// Responses buffered per keep-alive stream.
pub const KEEP_ALIVE_QUEUE: usize = 16;
/// Maximum number of queued keep-alives that are renewed under one proof of primacy.
pub const KEEP_ALIVE_BATCH: usize = 1_024;

/// TTL of the lease for a lock or campaign that names none. This is etcd's.
pub const QUEUE_LEASE_TTL_S: i64 = 60;
/// A waiter for a lock or election checks the index this often, in addition to its watch.
pub const QUEUE_RECHECK_MS: u64 = 10_000;
