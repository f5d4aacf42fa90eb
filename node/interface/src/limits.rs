//! Limits on the process's resources that apply to every interface.

/// The lowest memory limit by which caches are sized.
pub const MEMORY_MIN_BYTES: u64 = 128 << 20;
/// File descriptors kept from clients for the log, the state, peers and probes. With a low limit,
/// half of it is kept instead.
pub const FILES_RESERVED: u64 = 2_048;
/// The limit divided by this is kept if that is more, because the engine then keeps more tables open.
pub const FILES_RESERVED_DIVISOR: u64 = standby_store::limits::ENGINE_FILES_DIVISOR / 4;
/// One client connection is allowed for each this much of the memory limit.
pub const MEMORY_PER_CONNECTION_BYTES: u64 = 128 << 10;
/// Minimum interval between warnings that all connection slots are taken.
pub const CONNECTIONS_WARNING_EVERY_MS: u64 = 60_000;
