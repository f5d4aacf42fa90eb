//! Limits and timeouts of the client ports.

/// The connections that are accepted beyond the server's maximum, until they answer the greeting.
pub(super) const HANDSHAKES_MAX: usize = 4_096;
/// The file descriptors that a connection may hold: its socket, and a blob in transfer.
pub(super) const FILES_PER_CONNECTION: u64 = 2;
/// Delay after `accept` fails, for example for lack of file descriptors.
pub(super) const ACCEPT_RETRY_MS: u64 = 50;
/// Idle time before the first TCP keepalive probe, and the interval between probes.
pub(super) const KEEPALIVE_MS: u64 = 3_000;
/// The unanswered probes after which an idle client is disconnected.
pub(super) const KEEPALIVES_MAX: u32 = 4;
/// A client with an open transaction is disconnected once it has taken no data for this long. It may
/// hold the commit lock.
pub(super) const CLIENT_DEAD_AFTER_MS: u64 = 15_000;
/// How long a primary that stepped down leaves new connections queued, in case it stays primary.
pub(super) const HOLD_MS: u64 = 2_000;
/// How long a former primary accepts and closes connections before it refuses them. Hosts pick up a
/// Service change within one second, or two if it closely follows another.
pub(super) const REDIRECT_MS: u64 = 4_000;
/// Delay before each such close, which paces the client's attempts.
pub(super) const REDIRECT_DELAY_MS: u64 = 50;
/// How long a terminating node keeps doing so before it exits.
pub(super) const REDIRECT_BEFORE_EXIT_MS: u64 = 1_500;
