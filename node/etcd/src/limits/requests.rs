//! The size of a request, and what it counts toward the quota.

use std::ops::RangeInclusive;

/// Default of the largest request written to the log. This is etcd's, which clients may rely on.
pub const MAX_REQUEST_BYTES: usize = 3 * 512 * 1024;
/// The values of `--max-request-bytes`. An entry of the largest size fits in a log frame, and in
/// the free space that the node checks for before applying.
pub const MAX_REQUEST_BYTES_RANGE: RangeInclusive<usize> = 1024..=16 * 1024 * 1024;
/// Extra message size that gRPC accepts, so that an oversized request gets etcd's error rather than
/// gRPC's.
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;
/// Maximum size of a request to the Cluster service. An empty URL takes 12 times its size once decoded.
pub const CLUSTER_REQUEST_BYTES_MAX: usize = 16 << 10;
/// Default of the maximum number of operations in a transaction.
pub const MAX_TXN_OPS: usize = 128;
/// The values of `--max-txn-ops`.
pub const MAX_TXN_OPS_RANGE: RangeInclusive<usize> = 1..=1_000_000;
/// A transaction may compare, read or delete this many key ranges for each operation that it may
/// have; the same as is possible without nesting. Nesting would allow tens of thousands, and one
/// entry could occupy every node for hours, again after each restart.
pub const TXN_SCANS_PER_OP: usize = 2;
/// Maximum nesting depth of transactions, counting the outermost. The log decoder allows 100 nested
/// messages, and each level takes two.
pub const MAX_TXN_LEVELS: usize = 32;
/// The quota used when 0 is configured, and the upper bound of a quota derived from the disk size.
/// This is etcd's default.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// The free disk space that deletions must leave. With less, no checkpoint fits, so they would free nothing.
pub const DELETION_MIN_FREE_BYTES: u64 = 8 << 20;
/// The disk space that the deletion of a key takes, in addition to the key.
pub const TOMBSTONE_BYTES: u64 = 32;
/// Quota charged for a put in addition to its key and value.
pub const QUOTA_KEY_OVERHEAD_BYTES: u64 = 256;
/// Quota charged for a lease.
pub const QUOTA_LEASE_OVERHEAD_BYTES: u64 = 64;
