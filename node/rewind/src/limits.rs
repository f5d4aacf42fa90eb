//! Timeouts, and the bounds that keep memory independent of the number of keys.

use std::time::Duration;

/// How long a rewind tries to reach a primary after it has lost one.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_mins(2);
/// The pause before each attempt to reconnect.
pub const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may send nothing before its connection counts as lost.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a write is attempted while other clients keep changing the same data.
pub const WRITE_ATTEMPTS: u32 = 10;

/// The number of keys in the first page of a listing. It is small because their size is unknown.
pub const PAGE_KEYS_FIRST: usize = 16;
/// The most keys in a page. This is Kubernetes' default.
pub const PAGE_KEYS_MAX: usize = 500;
/// The size of a page that a listing aims for.
pub const PAGE_BYTES: usize = 2 << 20;
/// The largest response that is read. It holds the largest value that a node accepts, in base64.
pub const RESPONSE_BYTES_MAX: usize = 24 << 20;
/// The most keys in a transaction. This is etcd's default.
pub const BATCH_KEYS_MAX: usize = 128;
/// A transaction takes no further key once its old and new values have this size.
pub const BATCH_BYTES: usize = 512 << 10;
/// The longest line of a rewind file, which holds two values.
pub const LINE_BYTES_MAX: u64 = 2 * RESPONSE_BYTES_MAX as u64;
/// What a node charges to the quota for a put, besides its key and value.
pub const QUOTA_KEY_OVERHEAD_BYTES: u64 = 256;

/// The number of ZODB objects that are requested in one round trip.
pub const BATCH_OBJECTS: usize = 256;
/// How long a ZEO vote or commit may take. It may wait for the lock, and a huge one is slow.
pub const COMMIT_TIMEOUT: Duration = Duration::from_mins(10);
/// How often an open ZEO transaction catches up with other clients' commits before it votes.
pub const CATCH_UP_ROUNDS_MAX: u32 = 50;
/// The most connections that a ZEO rewind may lose. It starts over on each new one.
pub const DISCONNECTS_MAX: u32 = 10;
/// A target cannot be given as a time if the last transaction is further ahead of the local clock.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_mins(1);
