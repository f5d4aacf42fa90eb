//! Bounds and timeouts of the relay.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Default of `--max-connections`.
pub const CONNECTIONS_DEFAULT: u32 = 1_024;
/// Maximum of `--max-connections`. With it, only open files and memory limit the connections.
pub const CONNECTIONS_UNLIMITED: u32 = 1_000_000;
/// The least memory that a relayed connection takes.
pub const CONNECTION_BYTES: u64 = 8 << 10;
/// Default of `--hold-timeout-ms`.
pub const HOLD_DEFAULT_MS: u32 = 30_000;
/// Default of `--shutdown-timeout-ms`.
pub const SHUTDOWN_DEFAULT_MS: u32 = 5_000;
/// Minimum of `--memory-limit`.
pub const MEMORY_MIN_BYTES: u64 = 4 << 20;
/// The nodes' probe port, unless `--nodes` names another.
pub const PROBE_PORT_DEFAULT: u16 = 2382;

/// Node addresses that the relay follows. A dual-stack node has two.
pub const NODES_MAX: usize = 64;
/// Size of a node's report.
pub const MESSAGE_BYTES_MAX: usize = 8 << 10;
/// Concurrent connections to the relay's probe port. A further one evicts an older one.
pub const PROBE_CONNECTIONS_MAX: usize = 128;
/// File descriptors kept from clients, for the connections to probe ports, DNS and the runtime.
pub const FILES_RESERVED: u64 = 256;
/// Size of the one buffer that all connections share. One call can then empty a receive buffer.
pub const COPY_BYTES: usize = 2 * SOCKET_BUFFER_BYTES;
/// How much of a copy is read, and kept in the relay's memory if the destination is full. It is small
/// beside [`BACKLOG_BYTES`], which leaves it out.
pub const READ_BYTES: usize = 16 << 10;
/// Size requested for each send and receive buffer of a relayed socket. Linux doubles it.
pub const SOCKET_BUFFER_BYTES: usize = 128 << 10;
/// The kernel's memory for one direction of a connection whose reader has stopped. It is a receive
/// and a send buffer, each doubled by Linux.
pub const BACKLOG_BYTES: u64 = 4 * SOCKET_BUFFER_BYTES as u64;
/// The copies toward the nodes in one pass over the relay's tasks.
pub const REQUEST_TURNS: usize = 128;
/// The copies toward the clients, and the resets, in one such pass.
pub const RESPONSE_TURNS: usize = 2 * REQUEST_TURNS;
/// The wait for a turn from which the relay counts as congested.
pub const CONGESTED_AFTER: Duration = Duration::from_millis(100);

/// Interval between pings to a node.
pub const PING_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between polls of a node that has no stream to spare, while connections are held.
pub const POLL_INTERVAL_HOLDING: Duration = Duration::from_millis(25);
/// Timeout for a node's reply, after which the relay dials it again. Clients are not affected.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before dialing a probe port again.
pub const REDIAL_PAUSE: Duration = Duration::from_millis(100);

/// Silence after which the relay checks whether the node's host still completes TCP handshakes.
pub const HOST_CHECK_AFTER: Duration = Duration::from_millis(300);
/// Timeout of such a handshake. It allows for 300 ms of jitter in each direction.
pub const HOST_CHECK_TIMEOUT: Duration = Duration::from_millis(700);
/// Silence of both a node and its host after which its connections are reset.
pub const SILENCE: Duration = Duration::from_secs(1);
/// Silence after which a node that has a successor is no longer expected to hand over its clients.
pub const SWITCHOVER_SILENCE: Duration = Duration::from_millis(800);
/// How long a node may claim the primary role after a successor has. In a switchover, the reports
/// of the two can overtake each other.
pub const SWITCHOVER_GRACE: Duration = Duration::from_millis(500);

/// How long the primary must be silent, while a follower stays in contact with it, before the relay
/// concludes that only its own path is broken. A lost primary is replaced sooner.
pub const DETOUR_AFTER: Duration = Duration::from_secs(2);
/// How long the primary must answer again before clients are asked to leave a detour.
pub const DETOUR_ENDS_AFTER: Duration = Duration::from_secs(10);

/// The number of member ports.
pub const MEMBER_PORTS: usize = standby_core::route::MEMBER_PORTS.len();
/// How long a node's read may wait, or the node be quiet, before it counts as stalled.
pub const STALLED_MEMBER: Duration = Duration::from_millis(1_500);
/// The same for the read of a node that follows its primary, while a crowd reconnects.
pub const STALLED_IN_CROWD: Duration = Duration::from_secs(10);
/// The median duration of reads from which a node counts as slow, if that is also
/// [`SLOW_MEMBER_FACTOR`] times the primary's.
pub const SLOW_MEMBER_MS: u64 = 100;
/// See [`SLOW_MEMBER_MS`].
pub const SLOW_MEMBER_FACTOR: u64 = 4;
/// A node is prompt while its reports and reads take less than this. Followers are compared
/// with it once it has been prompt for as long, which gives them time to find a new primary.
pub const PROMPT_WITHIN: Duration = Duration::from_millis(500);
/// How long the primary must be prompt before no follower's median counts the time spent waiting for it.
pub const MEDIANS_SETTLE: Duration = Duration::from_secs(3);
/// How long a node that was stalled or slow gets no port. Without clients it may only seem fast.
pub const MEMBER_EXCLUDED_FOR: Duration = Duration::from_secs(30);
/// The period over which a returning node gets the held connections. It is less than the 20 s that
/// gRPC allows for connecting.
pub const PACING_PERIOD: Duration = Duration::from_secs(15);
/// How long after a node's return a congested relay still puts its connections off.
pub const PACING_EXTENDED_FOR: Duration = Duration::from_mins(1);
/// How much earlier another port must have been bound for its clients to count as served.
pub const PACING_LEAD: Duration = Duration::from_secs(1);
/// The least time for which a member port holds a connection. It exceeds gRPC's longest attempt,
/// because a client that is reset backs off, and then misses its node's return.
pub const MEMBER_HOLD_MIN: Duration = Duration::from_mins(3);

/// A reader that leaves a replica sooner than this has probably refused it, as ZEO does with a
/// server that is behind its cache.
pub const REFUSAL_WITHIN: Duration = Duration::from_secs(1);
/// How long a replica that a reader has refused gets no new readers. A ZEO client tries again
/// within 2 s.
pub const REFUSED_FOR: Duration = Duration::from_secs(5);

/// How long no node may answer before `/readyz?nodes` fails. A shorter outage ends while the relay
/// still holds its clients.
pub const ISOLATED_AFTER: Duration = Duration::from_millis(HOLD_DEFAULT_MS as u64);

/// Interval between DNS lookups.
pub const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between DNS lookups while no primary is known.
pub const LOOKUP_INTERVAL_SEARCHING: Duration = Duration::from_millis(500);
/// How long after the start a name may not exist yet. DNS caches that answer for up to 30 s.
pub const LOOKUP_START_GRACE: Duration = Duration::from_mins(1);
/// Timeout for a DNS lookup, including the resolver's own retries.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Threads for DNS lookups and for reading `--nodes-file`.
pub const LOOKUP_THREADS_MAX: usize = 3;
/// Interval between reads of `--nodes-file`.
pub const NODES_FILE_INTERVAL: Duration = Duration::from_secs(1);
/// Size of `--nodes-file`.
pub const NODES_FILE_BYTES_MAX: u64 = 64 << 10;
/// How long a DNS answer is assumed to be stale: twice the TTL of a default cluster DNS.
pub const DNS_STALE: Duration = Duration::from_mins(1);

/// Timeout for one attempt to connect to the primary's client port.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Such attempts in progress for each node. Thousands at once would overflow its listen queue, and
/// then time out and start over together.
pub const CONNECTING_MAX: usize = 64;
/// First pause between such attempts. A ZEO node opens its port just after its promotion.
pub const CONNECT_PAUSE_MIN: Duration = Duration::from_millis(2);
/// Longest pause between such attempts.
pub const CONNECT_PAUSE_MAX: Duration = Duration::from_millis(200);
/// After this long, a held connection that the client has closed is dropped. Earlier, the close may
/// be a half-close that follows a request.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// Interval between checks for that. Thousands of connections may be held at once.
pub const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long data that a peer sent before it vanished may take to reach the other side.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle time before TCP keepalives, and the interval between them. They free the slot of a vanished
/// client. `TCP_USER_TIMEOUT` would also end the connection of a slow reader.
pub const KEEPALIVE: Duration = Duration::from_secs(15);
/// The interval between unanswered keepalives to a node.
pub const NODE_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// A connection to a node is reset after this many unanswered retransmissions or probes in a row. The
/// retransmissions take a little over 3 s, and longer on a slow path.
pub const UNANSWERED_MAX: u8 = 4;
/// Interval between checks for that.
pub const FLOW_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between readings of the CPU counters.
pub const CPU_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the relay must lack CPU before it reports that.
pub const STARVED_AFTER: Duration = Duration::from_secs(5);
/// The most connections that a starved relay moves: those that nodes move within [`GRADUAL_STOP_MS`] at
/// their usual pace.
pub const BYPASS_CONNECTIONS_MAX: usize = 3_000;
/// How long after a crowd a starved relay still keeps its clients. The reading of a shortage has decayed by then.
pub const BYPASS_AFTER_CROWD: Duration = Duration::from_secs(20);
/// The time for two failed readiness probes and for the Service's update. Clients that moved sooner could
/// return to the relay.
pub const BYPASS_MOVE_AFTER: Duration = Duration::from_secs(7);
/// Interval at which the move is repeated for clients that did return.
pub const BYPASS_MOVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a starved relay must have had enough CPU before it counts as healthy, at first and at most.
pub const RECOVERY: RangeInclusive<Duration> = Duration::from_secs(30)..=Duration::from_mins(16);
/// The idle CPU from which a host has enough for its relay.
pub const RECOVERY_IDLE_MILLICORES: u64 = 100;

/// Timeout for a whole connection to the relay's probe port.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the thread that relays clients shows that it runs.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long that thread may show nothing before `/livez` fails. It allows for a starved CPU.
pub const STALLED_AFTER: Duration = Duration::from_secs(30);
/// How long a relay behind a Service keeps running after SIGTERM even when idle, because kube-proxy
/// may still route to it.
pub const SHUTDOWN_DELAY: Duration = Duration::from_secs(2);
/// How long before the end of its shutdown timeout a relay has the nodes close its remaining clients.
pub const LAST_NOTICE: Duration = Duration::from_secs(1);
/// The time over which nodes move the clients of a stopping relay, if its shutdown timeout allows that.
pub const GRADUAL_STOP_MS: u64 = 30_000;
/// The shutdown timeout that does. It leaves time for the last clients' requests.
pub const GRADUAL_STOP_TIMEOUT_MIN_MS: u32 = 40_000;
/// How long a relay that stops gradually holds a connection to a member port. It is less than
/// [`SHUTDOWN_DELAY`], so that no connection reaches its node after the announcement.
pub const STOPPING_HOLD: Duration = Duration::from_secs(1);
/// Shortest interval between warnings about rejected connections.
pub const WARNING_INTERVAL: Duration = Duration::from_secs(10);
