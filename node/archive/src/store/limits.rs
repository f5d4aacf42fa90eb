//! The limits and timeouts of the store's clients.

use crate::limits::REQUEST_TIMEOUT_MS;

/// Timeout for a connection to the store.
pub(super) const CONNECT_TIMEOUT_MS: u64 = 5_000;
/// A throttled request is repeated for this long. The library adds no retries of its own to a
/// request that has taken [`REQUEST_TIMEOUT_MS`].
pub(super) const THROTTLED_MAX_MS: u64 = REQUEST_TIMEOUT_MS;
/// The first pause of a throttled request. Each further one is twice as long.
pub(super) const THROTTLED_PAUSE_MIN_MS: u64 = 50;
/// The longest pause, unless the store asks for a longer one.
pub(super) const THROTTLED_PAUSE_MAX_MS: u64 = 5_000;
/// Number of entries that are read from a directory at a time.
pub(super) const DIRECTORY_PAGE_ENTRIES: usize = 1_000;
