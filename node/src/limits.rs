//! The node's limits, timeouts and intervals. Each name ends in its unit.

/// Maximum number of client requests waiting for a commit.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 16_384;
/// Maximum total size of client commands waiting for a commit.
pub const PROPOSALS_IN_FLIGHT_BYTES: usize = 256 << 20;
/// Maximum number of uncommitted commands in the log, including those whose clients have timed out.
pub const UNCOMMITTED_MAX: usize = 65_536;
/// Maximum total size of uncommitted commands in the log.
pub const UNCOMMITTED_BYTES: usize = 512 << 20;
/// Once the oldest uncommitted command's client has timed out, uncommitted commands are limited to
/// the disk size divided by this.
pub const UNCOMMITTED_STALLED_DIVISOR: u64 = 32;
/// Maximum size of the uncommitted bulk data, which delays small commands and heartbeats: 35 ms at
/// 1 Gbit/s.
pub const BULK_UNCOMMITTED_BYTES: usize = 4 << 20;
/// Bulk data waits while the primary or a synchronous node has more than this left to apply.
pub const BULK_APPLY_LAG_BYTES: u64 = 64 << 20;
/// Timeout for a client command to commit. Matches etcd: 5 s plus two election timeouts of 1 s.
pub const PROPOSAL_TIMEOUT_MS: u64 = 7_000;
/// Maximum number of linearizable reads waiting for proof of primacy. Each costs the driver about 200
/// bytes. The interfaces limit their calls first, because only they know whom to refuse.
pub const READS_IN_FLIGHT_MAX: usize = 1 << 18;
/// Timeout for a linearizable read to get proof of primacy.
pub const READ_TIMEOUT_MS: u64 = 7_000;
/// Maximum number of inputs that the driver handles before it executes the replica's outputs.
pub const DRIVER_BATCH_MAX: usize = 512;
/// Batches of at least this many responses are sent from one task on the server runtime.
pub const RESPONSE_BATCH_MIN: usize = 4;
/// Maximum time that the driver spins for a disk or peer response instead of sleeping. It spins
/// only if responses usually arrive within this time.
pub const SPIN_FOR_RESPONSE_US: u64 = 500;
/// Maximum time that an idle driver spins for the next client command.
pub const SPIN_FOR_COMMAND_US: u64 = 300;
/// The driver spins only while at most this many entries are in flight.
pub const SPIN_IN_FLIGHT_MAX: u64 = 4;
/// The driver spins only while the average write batch has at most this many entries.
pub const SPIN_BATCH_ENTRIES_MAX: usize = 3;
/// Maximum number of write batches in flight to the disk: one being synced and one queued, so that
/// the disk never idles. Later commands accumulate into the next batch.
pub const BATCHES_IN_FLIGHT_MAX: usize = 2;
/// A forwarded batch has at least the number of forwarded commands in flight divided by this. Each
/// batch costs every node a message and a sync.
pub const FORWARD_BATCH_DIVISOR: usize = 4;
/// After this long, a batch of any size is forwarded. The commands in flight may never be answered.
pub const FORWARD_BATCH_WAIT_MS: u64 = 10;
/// The driver does not spin for this long after a forwarded command.
pub const SPIN_PAUSE_MS: u64 = 1_000;
/// A follower stops reading from its primary while more than this is waiting for its disk.
pub const LOG_BACKLOG_BYTES: u64 = 64 << 20;
/// A follower stops reading a snapshot while more than this is waiting for the state machine.
pub const RESTORE_BACKLOG_BYTES: u64 = 32 << 20;
/// Maximum size of the entries in one `Append`, unless a single entry is larger.
pub const APPEND_BYTES: usize = 1 << 20;
/// Maximum size of a peer message. Large enough for any log frame.
pub const PEER_MESSAGE_BYTES: usize = 64 << 20;
/// Maximum size of the cursor with which a follower requests a snapshot.
pub const SNAPSHOT_CURSOR_BYTES: usize = 64 << 10;
/// Minimum interval between warnings about peer connections, which are retried several times a
/// second.
pub const PEER_WARNING_EVERY_MS: u64 = 10_000;
/// How long a new commit index waits to be piggybacked on entries before it is sent alone.
pub const COMMIT_NOTICE_MS: u64 = 3;
/// Maximum number of entries applied in one batch.
pub const APPLY_BATCH_ENTRIES: usize = 1_024;
/// Maximum size of the entries applied in one batch.
pub const APPLY_BATCH_BYTES: usize = 4 << 20;
/// How long to delay applying committed entries that no client is waiting for, to batch them.
pub const APPLY_DELAY_MS: u64 = 2;
/// How long that delay is off on a primary after one of its reads has had to wait.
pub const APPLY_EAGERLY_MS: u64 = 10_000;
/// The state is checkpointed after this many bytes have been applied.
pub const CHECKPOINT_EVERY_BYTES: u64 = 64 << 20;
/// The state is checkpointed after this long, if anything was applied.
pub const CHECKPOINT_EVERY_MS: u64 = 30_000;
/// Interval between polls of a state that checkpoints itself in the background.
pub const CHECKPOINT_POLL_MS: u64 = 500;
/// Interval at which the state is asked for cleanup work.
pub const CLEANUP_POLL_MS: u64 = 1_000;
/// Pause between the steps of that work.
pub const CLEANUP_STEP_MS: u64 = 30;
/// Amount of log retained for returning nodes, if the disk is large enough.
pub const LOG_RETAIN_BYTES: u64 = 256 << 20;
/// Minimum configurable amount of retained log.
pub const LOG_RETAIN_MIN_BYTES: u64 = 1 << 20;
/// The retained log is limited to the disk size divided by this.
pub const LOG_RETAIN_DISK_DIVISOR: u64 = 4;
/// On a large disk, the log is kept for a lagging follower while more than this is free.
pub const LAG_FREE_BYTES: u64 = 4 << 30;
/// Keeping the log for a lagging follower must leave the disk size divided by this free. Some
/// volumes are directories on the host's disk, where Kubernetes evicts pods below 10% free.
pub const LAG_FREE_MIN_DIVISOR: u64 = 6;
/// A log up to the disk size divided by this is kept for a lagging follower even if free space is
/// low.
pub const LAG_SMALL_LOG_DIVISOR: u64 = 64;
/// Maximum log size kept for lagging followers. A longer log takes minutes to read at the next
/// start, and a snapshot is faster to send.
pub const LAG_LOG_MAX_BYTES: u64 = 8 << 30;
/// How long a primary with a large state keeps the log for a disconnected candidate.
pub const ABSENCE_MAX_MS: u64 = 30 * 60_000;
/// One worker thread is allowed for each this much of the memory limit. Each has allocator caches.
pub const MEMORY_PER_WORKER_BYTES: u64 = 16 << 20;
/// An etcd node may have one further thread for blocking work for each this much of its memory limit.
pub const MEMORY_PER_BLOCKING_THREAD_BYTES: u64 = 4 << 20;
/// The least number of those. It leaves some for replication beside the reads and snapshots of clients.
pub const BLOCKING_THREADS_MIN: usize = 64;
/// The most, which is Tokio's default.
pub const BLOCKING_THREADS_MAX: usize = 512;
/// Maximum amount of log released in one step: four checkpoint intervals.
pub const RELEASE_STEP_BYTES: u64 = 4 * CHECKPOINT_EVERY_BYTES;
/// Minimum configurable segment size: at least twice the largest client command.
pub const SEGMENT_MIN_BYTES: u64 = 4 << 20;
/// Idle time after which the log records its durable index on disk.
pub const LOG_MARK_AFTER_MS: u64 = 1_000;
/// Writes are refused when free space falls below the reserve, which is the disk size divided by
/// this.
pub const DISK_RESERVE_DIVISOR: u64 = 8;
/// Upper bound of the disk reserve.
pub const DISK_RESERVE_BYTES: u64 = 192 << 20;
/// Lower bound of the disk reserve: one log segment, plus space to apply the entries in flight.
pub const DISK_RESERVE_MIN_BYTES: u64 = 96 << 20;
/// The part of the reserve that not even a deletion may use. It leaves a pack room to copy records.
pub const DISK_FLOOR_BYTES: u64 = 64 << 20;
/// Minimum disk size: enough for the log, the state, the reserve and some data. A 512 MiB volume
/// has this much after formatting.
pub const DISK_MIN_BYTES: u64 = 448 << 20;
/// Applying pauses below this much free space, because an engine that runs out needs a restart.
pub const APPLY_MIN_FREE_BYTES: u64 = 40 << 20;
/// With this much free space at the last poll, applying does not check it again.
pub const DISK_AMPLE_BYTES: u64 = 4 << 30;
/// Free space needed for a checkpoint. It writes little, but fails on a completely full disk.
pub const CHECKPOINT_MIN_FREE_BYTES: u64 = 8 << 20;
/// How long a batch that is replayed at a start waits for the release of older log.
pub const REPLAY_SPACE_WAIT_MS: u64 = 2 * DISK_CHECK_MS;
/// How long to wait for disk space for already accepted work before the process exits.
pub const DISK_SPACE_TIMEOUT_MS: u64 = 600_000;
/// The pause before a node restarts after a full disk, if the failed write may fail again.
pub const DISK_RESTART_PAUSE_MS: u64 = 30_000;
/// A log or state machine operation that runs this long is reported to the operator.
pub const STALL_REPORT_MS: u64 = 1_000;
/// Interval between polls of the free disk space.
pub const DISK_CHECK_MS: u64 = 500;
/// Maximum number of polls for which the state waits for the log to release space.
pub const LOG_RELEASE_POLLS_MAX: u32 = 10;
/// A primary that has had no reply from an awaited node for this long may have been replaced, and
/// reports to clients that there is no leader. Heartbeat replies normally arrive every 100 ms.
pub const PRIMARY_UNANSWERED_MS: u64 = 1_000;
/// If the leading operator sent a command within this time, it would have pushed any view with a
/// new primary.
pub const OPERATOR_CONTACT_MS: u64 = 2_000;
/// Interval at which commands and reads are dropped if their clients have disconnected or timed
/// out.
pub const PRUNE_EVERY_MS: u64 = 100;
/// Timeout for connecting to a peer.
pub const PEER_CONNECT_MS: u64 = 500;
/// Idle time before the first TCP keepalive probe to a peer, and the interval between probes.
pub const PEER_KEEPALIVE_MS: u64 = 3_000;
/// Number of unanswered keepalive probes after which the connection closes.
pub const PEER_KEEPALIVES_MAX: u32 = 3;
/// `TCP_USER_TIMEOUT` of peer connections. It is long because a peer with a slow disk stops reading
/// for a while, and a reconnect would only resend the same data.
pub const PEER_DEAD_AFTER_MS: u64 = 60_000;
/// A follower redials a primary that has been silent this long. Heartbeats normally arrive every
/// 100 ms.
pub const PRIMARY_SILENT_MS: u64 = 10_000;
/// How long the primary must be unreachable before other nodes are asked for a later view.
pub const VIEW_QUERY_AFTER_MS: u64 = 2_000;
/// Interval between such queries, and the timeout of each.
pub const VIEW_QUERY_EVERY_MS: u64 = 1_000;
/// Timeout for a TLS handshake.
pub const HANDSHAKE_MS: u64 = 2_000;
/// Initial backoff between attempts to connect to the primary.
pub const REDIAL_MIN_MS: u64 = 10;
/// Maximum backoff between attempts to connect to the primary.
pub const REDIAL_MAX_MS: u64 = 200;
/// A connection must last this long to reset the redial backoff.
pub const CONNECTION_STABLE_MS: u64 = 1_000;
/// Interval between readings of the kernel's CPU and TCP counters.
pub const PRESSURE_EVERY_MS: u64 = 1_000;
/// The number of readings over which packet loss, traffic and idle CPU time are taken.
pub const PRESSURE_WINDOW: usize = 10;
/// The longest time that is reported for a shortage. It also bounds how long the report outlasts it.
pub const PRESSURE_LASTED_MAX_MS: u64 = 20_000;
/// Interval between the packets that test a link between two followers.
pub const LOSS_PROBE_EVERY_MS: u64 = 10;
/// Interval between MTU probes of each peer. After a loss, it is [`HANDSHAKE_MS`].
pub const MTU_PROBE_EVERY_MS: u64 = 4_000;
/// Timeout for the acknowledgement of an MTU probe's small packet.
pub const MTU_PROBE_SMALL_MS: u64 = 300;
/// Timeout for that of its full-sized packet, which the kernel retransmits meanwhile. Both timeouts
/// must end well within the peer's [`HANDSHAKE_MS`].
pub const MTU_PROBE_LARGE_MS: u64 = 1_000;
/// Maximum number of concurrent handshakes on each of the peer, control and feed ports. They do not
/// count as sessions, and a further one evicts an older one.
pub const HANDSHAKES_MAX: usize = 256;
/// Maximum number of authenticated inbound peer connections.
pub const PEER_CONNECTIONS_MAX: usize = 64;
/// Maximum number of concurrent probe and metrics connections. A further one evicts an older one.
pub const PROBE_CONNECTIONS_MAX: usize = 256;
/// Timeout for a whole probe or metrics connection. The kubelet's own probe timeout is also a few
/// seconds.
pub const PROBE_CONNECTION_MS: u64 = 5_000;
/// Maximum number of relays to which the node pushes its role. Further ones get one report per
/// connection.
pub const ROLE_STREAMS_MAX: usize = 1_024;
/// Those connections take at most the open file limit divided by this.
pub const ROLE_STREAMS_FILES_DIVISOR: u64 = 16;
/// Maximum number of concurrent control sessions: enough for several operator replicas.
pub const CONTROL_SESSIONS_MAX: usize = 16;
/// A control session without a command for this long is closed, so that dead connections cannot
/// lock out a new operator. Three times the slowest heartbeat interval.
pub const CONTROL_SILENT_MS: u64 = 15_000;
/// Minimum interval between unsolicited reports.
pub const REPORT_PACE_MS: u64 = 5;
/// The client ports forget their TLS sessions after this long.
pub const TLS_SESSIONS_MS: u64 = 30_000;
/// Interval between warnings that a trusted CA has expired.
pub const EXPIRED_CA_WARNING_EVERY_MS: u64 = 3_600_000;
/// Interval between checks for changed TLS files, such as a CA or a revocation list.
pub const TLS_POLL_MS: u64 = 2_000;
/// How long a primary waits for its interface to finish the work in progress before it steps down.
pub const QUIESCE_MS: u64 = 50;
/// How long a terminating primary waits for a switchover.
pub const SHUTDOWN_SWITCHOVER_MS: u64 = 10_000;
/// Timeout for a client's switchover request. Matches etcd's.
pub const SWITCHOVER_REQUEST_MS: u64 = 7_000;
/// Grace period for requests in flight at shutdown.
pub const DRAIN_MS: u64 = 2_000;
/// Timeout for a status query to the driver.
pub const STATUS_TIMEOUT_MS: u64 = 2_000;
/// Amount of the log's tail kept in memory for followers.
pub const TAIL_BYTES: u64 = 16 << 20;
/// That tail, the log's cache and each backlog get at most the memory limit divided by this.
pub const MEMORY_BUFFER_DIVISOR: u64 = 32;

/// A subscriber that is caught up is sent entries at most this often. Larger batches spare the
/// source wakeups and the subscriber syncs.
pub const FEED_BATCH_MS: u64 = 10;
/// The log is kept for a connected subscriber up to this many times the retained size.
pub const FEED_RETAIN_FACTOR: u64 = 4;
/// A source closes the connection of a subscriber that has been silent this long.
pub const FEED_SUBSCRIBER_SILENT_MS: u64 = 30_000;
/// Interval at which a subscriber's connection reports activity without a complete message.
pub const FEED_ALIVE_EVERY_MS: u64 = 1_000;
/// Maximum size of a message to a source.
pub const FEED_REQUEST_BYTES: usize = 1 << 20;
/// Maximum length of a text that another node sends over the feed.
pub const FEED_TEXT_CHARS_MAX: usize = 300;
/// Maximum number of authenticated connections on the feed port.
pub const FEED_SUBSCRIBERS_MAX: usize = 128;
/// How long a source waits for a subscriber to close its side of the connection.
pub const FEED_LINGER_MS: u64 = 2_000;
/// Interval between attempts to bind the feed port.
pub const FEED_BIND_RETRY_MS: u64 = 1_000;
/// Interval between announcements of a forced promotion to the former home.
pub const FEED_ANNOUNCE_EVERY_MS: u64 = 2_000;
/// Maximum number of items in each list of the feed's configuration.
pub const FEED_LIST_MAX: usize = 32;

/// The valid intervals between an archiver's uploads of the log.
pub const ARCHIVE_INTERVAL_MS: std::ops::RangeInclusive<u64> = 10..=86_400_000;
/// An archiver without an operator takes a base backup this often.
pub const ARCHIVE_BASE_EVERY_MS: u64 = 86_400_000;
/// An archiver lists its whole archive and applies the retention at least this often.
pub const ARCHIVE_LIST_EVERY_MS: u64 = 3_600_000;
/// An archiver looks for another writer of its archive at least this often. It needs two rounds to
/// prove one.
pub const ARCHIVE_RIVALS_EVERY_MS: u64 = 30_000;
/// Maximum number of log objects that it remembers as its own between those rounds.
pub const ARCHIVE_VETTED_MAX: usize = 4_096;
/// It reads the other archives at its URL after this many idle periods, which is five minutes by default.
pub const ARCHIVE_NEIGHBORS_IDLE_PERIODS: u32 = 5;
/// It does so at least this often.
pub const ARCHIVE_NEIGHBORS_EVERY_MS: u64 = 600_000;
/// Timeout for reading and expiring them. An expiry that takes longer continues in a later round.
pub const ARCHIVE_NEIGHBORS_MS: u64 = 600_000;
/// A survey fails if the store or the source does not answer its first request within this time.
pub const SURVEY_REACH_MS: u64 = 12_000;
/// Kubernetes keeps only this much of a container's termination message.
pub const TERMINATION_MESSAGE_BYTES_MAX: usize = 4_096;
/// Timeout for listing the archives that a cluster descends from. A week of log takes 60 requests.
pub const ARCHIVE_PREDECESSORS_MS: u64 = 120_000;
/// An archiver's initial backoff after a failure.
pub const ARCHIVE_RETRY_MIN_MS: u64 = 50;
/// Its maximum backoff.
pub const ARCHIVE_RETRY_MAX_MS: u64 = 2_000;
/// Its maximum backoff after a base backup failed for another reason than its source.
pub const ARCHIVE_BASE_RETRY_MAX_MS: u64 = 30_000;
/// Number of attempts to upload a part before the base backup starts over.
pub const ARCHIVE_PART_ATTEMPTS_MAX: u32 = 10;
/// Maximum number of parts that are compressed or uploaded at once.
pub const ARCHIVE_PARTS_IN_FLIGHT_MAX: usize = 2;
/// Maximum number of an archiver's threads for compression, files and DNS.
pub const ARCHIVE_THREADS_MAX: usize = 3;
/// How long a terminating archiver tries to upload the entries that it has received.
pub const ARCHIVE_FLUSH_AT_EXIT_MS: u64 = 5_000;
/// How much of that time it waits for a last heartbeat, which dates the end of the archive.
pub const ARCHIVE_LAST_HEARTBEAT_MS: u64 = 1_000;
/// Timeout for comparing a source's log with the archive.
pub const ARCHIVE_COMPARE_MS: u64 = 60_000;
/// A source searches about this much of its log for the clock entry before a base backup.
pub const ARCHIVE_STAMP_SEARCH_BYTES: u64 = 64 << 20;
/// Maximum number of ranges, and of base backups, in an archiver's report.
pub const ARCHIVE_REPORT_LIST_MAX: usize = 32;
/// Maximum number of a restore's threads for decompression, files and DNS.
pub const RESTORE_THREADS_MAX: usize = 4;

/// Interval at which an import or export tries to connect to the node that it started.
pub const LOCAL_CONNECT_POLL_MS: u64 = 10;
/// Connections that this node may close unanswered, each after some seconds, before it is primary.
pub const LOCAL_GREETINGS_MAX: u32 = 60;

/// `OPEN_MAX` of macOS, which reports no hard limit on open files but may refuse a higher soft one.
pub const MACOS_OPEN_FILES_MAX: u64 = 10_240;

/// The running time between two scrubs, until the operator configures it.
pub const SCRUB_INTERVAL_S: u64 = 7 * 24 * 3_600;
/// The default read rate of a scrub.
pub const SCRUB_BYTES_PER_S: u64 = 8 << 20;
/// The lowest read rate of a scrub.
pub const SCRUB_BYTES_PER_S_MIN: u64 = 64 << 10;
/// A smaller read counts as this much, so that small blobs do not use up the disk's operations.
pub const SCRUB_READ_COST_BYTES: u64 = 64 << 10;
/// The lowest rate of hashing, which pins the state's files and must end before a compaction.
pub const SCRUB_HASH_BYTES_PER_S: u64 = 32 << 20;
/// The first scrub is early by a random part of the interval, up to this one.
pub const SCRUB_HEAD_START_PERCENT_MAX: u64 = 90;
/// Interval at which an idle scrub thread checks for work.
pub const SCRUB_POLL_MS: u64 = 1_000;
/// Interval at which a pass stores its cursor, and retries after a failure.
pub const SCRUB_SAVE_MS: u64 = 30_000;
/// Longest interval at which the time since the last pass is stored.
pub const SCRUB_IDLE_SAVE_MS: u64 = 600_000;
/// How long after a pass a node proposes its revision for a comparison of hashes.
pub const SCRUB_PROPOSAL_MS: u64 = 600_000;
/// Maximum number of damaged files that a node records.
pub const SCRUB_FINDINGS_MAX: usize = 16;
/// Maximum number of scrub requests in one command. Twice as many answered ones are kept.
pub const SCRUB_REQUESTS_MAX: usize = 8;
/// Maximum size of a scrub request.
pub const SCRUB_REQUEST_BYTES_MAX: usize = 256;

/// Minimum time between two measurements of ZEO's blobs.
pub const BLOB_MEASURE_MIN_MS: u64 = 10_000;
/// After a measurement of the blobs, its thread rests this many times as long as it took.
pub const BLOB_MEASURE_REST_FACTOR: u32 = 200;

/// How long a client of the self-test waits for a connection or a write, unless it relies on a relay.
pub const SELFTEST_CALL_MS: u64 = 3_000;
/// The pause between the self-test's writes. With the agent's lifetime, it bounds their number.
pub const SELFTEST_WRITE_PAUSE_MS: u64 = 10;
/// The number of synced writes with which the self-test measures a volume.
pub const SELFTEST_DISK_WRITES: usize = 15;

/// This many connections are a crowd, if they arrive within the pressure's window or lose their primary.
pub const CROWD_CONNECTIONS_MIN: usize = 500;
/// How long a crowd then keeps a node busy.
pub const CROWD_SETTLES_MS: u64 = 20_000;
/// Interval at which a follower that stands in for a relay checks that it can serve reads.
pub const FALLBACK_CHECK_MS: u64 = 1_000;
/// It moves those clients after a read has waited this long, and again at this interval. A failover is
/// shorter, and the operator has chosen another node by then.
pub const FALLBACK_STALLED_MS: u64 = 5_000;
/// Maximum number of starved relays in a report.
pub const STARVED_RELAYS_MAX: usize = 64;
