//! Limits on the process's resources that apply to every interface.

use std::time::Duration;

/// The lowest memory limit by which caches are sized.
pub const MEMORY_MIN_BYTES: u64 = 128 << 20;
/// File descriptors kept from clients for the log, the state, peers and probes. With a low limit,
/// half of it is kept instead.
pub const FILES_RESERVED: u64 = 2_048;
/// The limit divided by this is kept if that is more, because the engine then keeps more tables open.
pub const FILES_RESERVED_DIVISOR: u64 = standby_store::limits::ENGINE_FILES_DIVISOR / 4;
/// One client connection is allowed for each this much of the memory limit.
pub const MEMORY_PER_CONNECTION_BYTES: u64 = 128 << 10;
/// Timeout for a client's TLS handshake, and again for its first bytes. It outlasts the 20 s after
/// which gRPC clients give up. When slots are short, such a connection is evicted sooner.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Silence at a port with TLS that suggests a client which waits for a plaintext greeting.
pub const TLS_SILENCE: Duration = Duration::from_secs(2);
/// How long a change to a Service usually takes to reach every host, with a margin.
pub const SERVICE_UPDATE: Duration = Duration::from_secs(3);
/// The same if the API server or the hosts are overloaded.
pub const SERVICE_UPDATE_MAX: Duration = Duration::from_mins(1);
/// A request or a hold of the commit lock that takes this long is logged.
pub const SLOW_REQUEST: Duration = Duration::from_millis(100);
/// The lines of the request log that may wait for standard error.
pub const REQUEST_LOG_QUEUE_LINES: usize = 1_024;
/// The period of the request log's rate limits.
pub const REQUEST_LOG_WINDOW: Duration = Duration::from_secs(1);
/// Unsent data that the kernel buffers for a client. It counts toward the container's memory.
pub const UNSENT_BYTES: u32 = 32 << 10;
/// Encrypted data that a TLS connection buffers.
pub const TLS_BUFFER_BYTES: usize = 20 << 10;

/// A client that reads more slowly than this falls behind.
pub const READER_BYTES_PER_S: u64 = 4 << 20;
/// How far a client may fall behind before its response is dropped and later read again.
pub const RELEASE_AFTER: Duration = Duration::from_millis(250);
/// How far a client may fall behind before a response that cannot be read again is aborted.
pub const ABORT_AFTER: Duration = Duration::from_secs(2);
/// Interval between searches for clients that have fallen behind, while a read waits for memory.
pub const EVICTION_INTERVAL: Duration = Duration::from_millis(25);
/// A connection whose last turn was shorter than this may use one extra turn.
pub const LIGHT_TURN_US: u64 = 5_000;
/// What a group is charged for the first turn of a connection. It is about the time of one window of a scan.
pub const FIRST_TURN_US: u64 = 1_000;
