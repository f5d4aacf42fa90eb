//! Forwarding to the primary, the HA port, and redirecting clients.

/// Delay between a follower rejecting a primary-only request and asking the client to reconnect, and
/// between asking a client and ending its keep-alive streams.
pub const RECONNECT_DELAY_MS: u64 = 250;
/// Interval of HTTP/2 pings to the new primary while requests are forwarded to it.
pub const FORWARD_KEEPALIVE_MS: u64 = 500;
/// Timeout of those pings.
pub const FORWARD_KEEPALIVE_TIMEOUT_MS: u64 = 1_000;
/// Maximum number of requests held while a primary that stepped down waits to learn its successor.
/// Others are handled locally at once.
pub const REQUESTS_HELD_MAX: usize = 10_000;
/// How long such a request is held.
pub const REQUESTS_HELD_MS: u64 = 2_000;
/// Window of the single connection that carries all forwarded requests: the maximum that HTTP/2
/// allows.
pub const H2_SHARED_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// How long a standalone node leaves connections in the accept queue while it is not primary yet.
pub const STANDALONE_READY_MS: u64 = 5_000;

// The HA port.

/// Interval between a starting node's checks of whether it has caught up with a primary.
pub const HA_OPEN_RETRY_MS: u64 = 20;
/// How long a lease call is repeated until a primary answers. Writes have the same timeout.
pub const PRIMARY_CALL_MS: u64 = 7_000;
/// How long a view must last before its primary asks clients to reconnect. By then all hosts route
/// the Service to followers.
pub const HA_REBALANCE_AFTER_MS: u64 = 5_000;

/// Delays after losing the primary role at which client connections are closed. The first lets
/// hosts pick up the Service's new endpoint (about 20 ms). The others catch clients that
/// reconnected too early: a second endpoint change within a second can take up to a second to reach
/// the hosts.
pub const CLIENTS_CLOSED_AFTER_MS: [u64; 3] = [40, 300, 1_500];
/// How long a node that stepped down forwards requests to the new primary. Hosts pick up a Service
/// change within one second, or two if it closely follows another.
pub const FORWARD_MS: u64 = 4_000;
/// Number of attempts to connect to the new primary for forwarding.
pub const FORWARD_ATTEMPTS: u32 = 5;
/// Delay between those attempts.
pub const FORWARD_RETRY_MS: u64 = 20;
/// Delays at which client connections are closed during forwarding: once while it is active, and
/// once after it ends, for clients that reconnected to this node.
pub const FORWARD_CLOSED_AFTER_MS: [u64; 2] = [2_500, 4_100];
/// How long a terminating node keeps forwarding requests before it exits, so that hosts stop routing
/// its Services to it first.
pub const FORWARD_BEFORE_EXIT_MS: u64 = 1_500;
