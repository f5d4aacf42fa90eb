//! Connections of the client port, and the JSON gateway.

use std::time::Duration;

/// Idle time before TCP keepalive probes start. They cover connections that are not, or not yet,
/// HTTP/2.
pub const CLIENT_KEEPALIVE_MS: u64 = 60_000;
/// Interval between unanswered TCP keepalive probes.
pub const CLIENT_KEEPALIVE_INTERVAL_MS: u64 = 10_000;
/// Unanswered TCP keepalive probes after which the connection is closed.
pub const CLIENT_KEEPALIVES_MAX: u32 = 3;
/// Grace period for in-flight requests when connections are closed.
pub const CLOSE_GRACE_MS: u64 = 1_000;
/// A connection that was asked to reconnect is closed once it has had no call for this long, in case
/// its client ignores the GOAWAY.
pub const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// Delay after `accept` fails, for example for lack of file descriptors.
pub const ACCEPT_RETRY_MS: u64 = 50;
/// HTTP/2 stream window, large enough that a large value does not wait for flow control.
pub const H2_STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 connection window. h2 closes a connection whose unread small frames, at up to 256 bytes
/// each, exceed half of it. This allows a whole stream window of the smallest gRPC messages.
pub const H2_CONNECTION_WINDOW_BYTES: u32 = 128 * H2_STREAM_WINDOW_BYTES;
/// Minimum delay before a ping ACK is sent with a response. It is much longer than a request takes,
/// so that clients send few pings.
pub const PING_ACK_MIN_DELAY_MS: u64 = 100;
/// Maximum delay of a ping ACK, shorter than any keepalive timeout.
pub const PING_ACK_MAX_DELAY_MS: u64 = 150;
/// Once this much was sent since a ping, its ACK goes with the next write. A client that receives a
/// lot sizes its windows from pings.
pub const PING_ACK_FLUSH_BYTES: usize = 16 << 10;
/// The limit on a request's headers, each of which counts 32 bytes more. It is half of what a connection
/// is charged, and leaves a token several KiB.
pub const H2_HEADERS_BYTES_MAX: u32 = 16 << 10;
/// Maximum number of streams that a client may reset before they are accepted. Many requests time
/// out together in a failover, and that must not close the connection.
pub const H2_RESETS_PENDING_MAX: usize = 4_096;
/// Interval of HTTP/2 pings to an idle client. This is etcd's. A suspended process answers no ping,
/// and TCP keepalive finds a vanished host.
pub const H2_KEEPALIVE_INTERVAL_MS: u64 = 2 * 3_600_000;
/// Timeout of those pings.
pub const H2_KEEPALIVE_TIMEOUT_MS: u64 = 20_000;
/// A smaller response is not compressed.
pub const GZIP_MIN_BYTES: usize = 1 << 10;
/// A response of at least this size is compressed on a blocking thread.
pub const GZIP_INLINE_BYTES: usize = 256 << 10;
/// A JSON request may be this many times the size of the largest gRPC message.
pub const GATEWAY_JSON_FACTOR: usize = 2;
/// Maximum nesting of JSON objects and arrays. This is etcd's.
pub const GATEWAY_JSON_DEPTH_MAX: usize = 10_000;
/// Maximum nesting of messages in a JSON request, as in the protobuf decoder.
pub const GATEWAY_MESSAGE_DEPTH_MAX: usize = 100;
/// An error quotes at most this much of a JSON request.
pub const GATEWAY_QUOTED_BYTES: usize = 256;
/// Timeout for the body of a JSON request that is not a stream.
pub const GATEWAY_BODY_MS: u64 = 60_000;
/// How long the unused rest of such a body is read.
pub const GATEWAY_DISCARD_MS: u64 = 2_000;
/// Timeout of an HTTP health check.
pub const HEALTH_CHECK_MS: u64 = 5_000;
