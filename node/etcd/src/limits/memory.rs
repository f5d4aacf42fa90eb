//! What requests and the state are charged under a memory limit.

/// A write that waits for its commit is charged this many copies: its entry, and the one on its way
/// to the disk or the state.
pub const MEMORY_WRITE_COPIES: u64 = 2;
/// The charge for a call covers this much data, so that ordinary calls are all charged alike.
pub const MEMORY_CALL_DATA_BYTES: u64 = 1 << 10;
/// A waiter or an observer is charged this many copies of its queue's name, in addition to its request:
/// both ends of the queue's range, and its own key.
pub const MEMORY_QUEUE_NAME_COPIES: u64 = 3;
/// A request may have at most the limit divided by this, whatever `--max-request-bytes` says. Each node
/// holds it several times on its way to the log, the state and the watchers.
pub const MEMORY_REQUEST_DIVISOR: u64 = 16;
/// A nested transaction may have as many comparisons and operations as the limit divided by this.
pub const MEMORY_PER_OPERATION_BYTES: u64 = 8 << 10;
/// `--max-txn-ops` raises that number to at most the limit divided by this.
pub const MEMORY_PER_OPERATION_BYTES_MIN: u64 = 2 << 10;
/// Memory charged for a watcher, in addition to its keys.
pub const MEMORY_WATCHER_BYTES: u64 = 1 << 10;
/// A write's response, or a revision's events, may take this much even if no memory is free. It
/// covers two copies of a value of the default maximum size, and of its previous version.
pub const MEMORY_PER_WRITE_BYTES: u64 = 8 << 20;
/// Memory charged for an event that is being delivered, in addition to two copies of its data.
pub const MEMORY_EVENT_BYTES: u64 = 512;
/// Memory charged for each watcher that an event is queued for.
pub const MEMORY_EVENT_WATCHER_BYTES: u64 = 64;
/// Memory charged for a lease, including its deadline and the smallest set of keys.
pub const MEMORY_LEASE_BYTES: u64 = 640;
/// Memory charged for attaching a key to a lease, in addition to the key's bytes.
pub const MEMORY_LEASED_KEY_BYTES: u64 = 192;
/// Memory charged for a key in a response, in addition to two copies of key and value.
pub const MEMORY_RESPONSE_KEY_BYTES: u64 = 256;
