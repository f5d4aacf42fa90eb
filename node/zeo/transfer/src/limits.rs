//! Timeouts, windows and buffer sizes.

use std::time::Duration;

/// The default time for which a client waits while the server neither reads nor writes.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The most unread invalidations that a client keeps. Older ones are dropped and counted.
pub const INVALIDATIONS_MAX: usize = 100_000;

/// The room for one read from the socket.
pub(crate) const READ_BYTES: usize = 64 << 10;

/// Buffered calls are sent once they reach this size.
pub(crate) const WRITE_BYTES: usize = 256 << 10;

/// The size of an uploaded blob chunk.
pub(crate) const BLOB_CHUNK_BYTES: usize = 128 << 10;
