//! The planner's fixed thresholds and limits. Names ending in `_MS` are in milliseconds. Tunable
//! settings are in the resource's `spec.failover`.

/// How long a suspicion must last before it is reported. Followers reconnect after every view
/// change, which briefly looks suspicious.
pub const SUSPICION_REPORTED_AFTER_MS: u64 = 1_000;
/// How long a failed primary without a successor keeps the read-write endpoint. Withdrawing it
/// delays the next EndpointSlice change by up to a second.
pub const WITHDRAW_AFTER_MS: u64 = 1_000;
/// After a switchover is recorded, how long the endpoint stays with the old primary unless the new
/// one serves sooner. The old primary forwards requests or makes clients redial, and hosts reacting
/// to the change would slow down the switchover.
pub const PUBLISH_DELAY_MAX_MS: u64 = 500;
/// How long background work yields to a failover or switchover.
pub const FAILOVER_PRIORITY_MS: u64 = 1_000;
/// How long after a view is recorded the previous epoch's read leases have expired: the nodes' 300
/// ms lease and 30 ms drift allowance (V5), plus time to adopt the view.
pub const READ_LEASES_EXPIRED_MS: u64 = 400;
/// How long to wait for a stepped-down primary to drain before promoting the standby anyway.
pub const DRAIN_MAX_MS: u64 = 5_000;
/// With `durability: Available`, how long a replacement standby may take to catch up before the
/// primary acknowledges alone.
pub const ALONE_AFTER_MS: u64 = 5_000;
/// How long a primary may be reachable only from the operator before it is replaced.
/// `detection.silenceMinMs` applies instead if it is longer.
pub const PRIMARY_ISOLATED_MS: u64 = 3_000;
/// Once an awaited follower has been silent this long, every report from the primary triggers a
/// reconcile. Followers normally answer ten heartbeats a second.
pub const SILENT_PEER_MS: u64 = 500;
/// Maximum number of pending standbys. The first to be in sync is chosen.
pub const PENDING_STANDBYS_MAX: usize = 3;
/// Maximum lag of a node that counts as caught up. While writes are flowing, the primary waits only
/// for such nodes.
pub const CAUGHT_UP_LAG_ENTRIES_MAX: u64 = 10_000;
/// The same limit in bytes, since entries can be large. A 1 Gbit/s link carries this much well
/// within [`PENDING_STANDBY_STALL_MS`].
pub const CAUGHT_UP_LAG_BYTES_MAX: u64 = 64 << 20;
/// Requeue interval while a node resyncs, since its progress wakes nothing.
pub const RESYNC_POLL_MS: u64 = 500;
/// How long a resync must last before it gets Events. Most restarts need less.
pub const RESYNC_REPORTED_AFTER_MS: u64 = 1_000;
/// How long the API server must refuse an object before the cluster is stalled. In a new namespace,
/// quotas and pods are refused for a moment.
pub const REFUSAL_STALLS_AFTER_MS: u64 = 2_000;
/// How long after its creation a cluster waits for a Secret of the user's without being stalled. Another
/// controller may be issuing it. This is less than Helm's default timeout, so that Helm reports a typo.
pub const LATE_SECRET_MS: u64 = 180_000;
/// The lowest format level. Every node image since 0.3.0 supports it, so it needs no negotiation.
pub const LEVEL_MIN: u32 = 5;
/// The takeover grace period: how long a new operator waits for reports before failing over in a
/// view that no node has confirmed.
pub const TAKEOVER_GRACE_MS: u64 = 3_000;
/// The takeover grace period once a node has confirmed the view, capped at
/// `detection.silenceMaxMs`. A node that missed later views also confirms an older, restored one. A
/// node that knows a later view may just be starting, and the operator takes up to half a second to
/// redial it.
pub const TAKEOVER_GRACE_CONFIRMED_MS: u64 = 1_500;
/// How far beyond the highest known index a data-loss approval may reach.
pub const LOSS_BEYOND_KNOWN_MAX: u64 = 1_000_000_000;
/// How many entries a discarded history may hold beyond those reported: writes acknowledged after
/// the last report, or by an unreachable primary. At 20,000 writes a second this is 39 days' worth,
/// and a larger revision jump costs nothing.
pub const UNREPORTED_ENTRIES_MAX: u64 = 1 << 36;
/// How far above the highest known epoch an approved recovery continues, so that unreachable nodes
/// end up below it.
pub const RECOVERY_EPOCH_MARGIN: u64 = 1_000;
/// The start of 2026. The epoch and the size of a jump grow with the time since then, so that they exceed
/// those of histories of which nothing is left.
pub const JUMP_ORIGIN_MS: u64 = 1_767_225_600_000;
/// Entries that such a history may have committed per millisecond.
pub const JUMP_ENTRIES_PER_MS: u64 = 100;
/// How long the result of a survey holds. While a start hangs, the name may be recovered elsewhere.
pub const SURVEY_VALID_MS: i64 = 600_000;
/// Maximum number of `spec.bootstrap` requests that a cluster's origin remembers.
pub const BOOTSTRAP_KEYS_MAX: usize = 8;
/// How long the cluster must be healthy before a switchover to a preferred node.
pub const PREFERRED_AFTER_MS: u64 = 60_000;
/// How long a node that is better isolated from the primary, or has a fuller history, must stay
/// caught up before it replaces the standby.
pub const BETTER_ISOLATION_AFTER_MS: u64 = 600_000;
/// The timeout for applying the same entries, as a multiple of the stuck-write timeout.
pub const APPLY_TIMEOUT_FACTOR: u64 = 10;
/// How long a pending standby may block writes before it is dropped.
pub const PENDING_STANDBY_STALL_MS: u64 = 1_500;
/// How long blocked writes wait for a full set of sound standbys before they resume with less.
pub const BEST_STANDBYS_WAIT_MS: u64 = 200;
/// How long a node must have been slow before it is reported, and replaced as the standby.
pub const SLOW_AFTER_MS: u64 = 5_000;
/// How long a large read must have waited for its turn before its node is reported.
pub const READS_DELAYED_AFTER_MS: u64 = 10_000;
/// How long the primary must have been slow before it switches over, which disconnects clients.
pub const SLOW_PRIMARY_AFTER_MS: u64 = 15_000;
/// How long a standby must have been slow before it is replaced by a node that shares a zone with
/// another copy. The role takes 20 minutes or more to move back, so a brief stall is not enough.
pub const SLOW_ZONE_AFTER_MS: u64 = 15_000;
/// A node that has been slow for longer than this replaces no other slow node.
pub const SLOW_SUSPECTED_MS: u64 = 2_000;
/// A node replaces a throttled primary only with this many times its CPU limit.
pub const CPU_LIMIT_FACTOR: u64 = 2;
/// A node replaces a starved primary only if it could get more than this many times as much CPU.
pub const CPU_AVAILABLE_FACTOR: u64 = 4;
/// A link is clean if the loss rate of the primary's link is at least this many times its own.
pub const CLEAN_LINK_FACTOR: u64 = 8;
/// A link is clean only once it has carried enough packets to expect this many losses at the
/// primary's loss rate.
pub const CLEAN_LINK_EXPECTED_LOSSES_MIN: u64 = 10;
/// From this traffic on, a primary's packet loss may be congestion that its clients cause.
pub const CONGESTION_BYTES_PER_SECOND: u64 = 8 << 20;
/// Under a primary with a shortage, a follower counts as slow only at this many times the latency of
/// another.
pub const SLOW_AMONG_FOLLOWERS_FACTOR: u64 = 4;
/// A link has an MTU black hole once it has lost this many probes in a row. That takes longer than
/// one interval between probes, so every other link has been probed since the fault began.
pub const BLACK_HOLE_PROBES_LOST_MIN: u32 = 4;
/// A link is free of black holes once this many probes in a row have arrived. When a fault of all
/// links ends, the others have recovered by then.
pub const BLACK_HOLE_PROBES_ARRIVED_MIN: u32 = 3;
/// Requeue interval while a slow node holds a role.
pub const SLOW_POLL_MS: u64 = 1_000;
/// The wait after a role has left a slow node before it may move again for that reason.
pub const SLOW_MOVE_WAIT_MS: u64 = 60_000;
/// How often consecutive moves double that wait.
pub const SLOW_MOVE_DOUBLINGS_MAX: u32 = 6;
/// For this many waits, no preference returns a role to the slow node. After twice as many without
/// a move, the doubling starts over.
pub const SLOW_NODE_AVOIDED_WAITS: u64 = 10;
/// A node that has been silent this long does not replace a stalled standby.
pub const STALL_REPLACEMENT_SILENT_MS: u64 = 250;
/// How much slower than a stalled standby usually is its replacement may be.
pub const STALL_REPLACEMENT_SLOWER_MS: u64 = 10;
/// A role leaves a slow node only if the API server has just answered within this time.
pub const API_RESPONSIVE_MS: u64 = 500;
/// How long the result of that check is valid.
pub const API_CHECK_VALID_MS: u64 = 1_000;
/// How long a pod may be terminating on an unreachable host before it is force-deleted.
pub const POD_TERMINATING_MAX_MS: u64 = 60_000;
/// How long another controller's finalizer may hold a deleted pod or PVC before the cluster is stalled.
pub const FINALIZER_STALLS_AFTER_MS: u64 = 60_000;
/// Maximum interval between reconciles when nothing changes.
pub const REPLAN_MAX_MS: u64 = 15_000;
/// Minimum delay of a timed requeue.
pub const REPLAN_MIN_MS: u64 = 50;
/// How long the primary may take to adopt a pushed view. After that the cluster is reported as
/// stalled, and another complete node is promoted.
pub const ADOPT_MAX_MS: u64 = 10_000;
/// How long a pod may stay unhealthy before it stops a rolling update, may be recreated, and is no
/// longer expected to recover. A node that is catching up gets this long between signs of progress.
pub const POD_STUCK_MS: u64 = 300_000;
/// How long an outage may show no progress before the cluster is stalled.
pub const OUTAGE_IDLE_MS: u64 = 60_000;
/// How long a pod that Kubernetes reports as failing keeps its spec during a trial. It then gets the
/// last healthy spec if it is under trial and writes are waiting, or the current spec if it has the
/// last healthy one.
pub const POD_FAILING_MS: u64 = 60_000;
/// How long writes must have waited before a pod under trial gets the last healthy spec back. A
/// failover or a change of the standby takes less.
pub const TRIAL_OUTAGE_MS: u64 = 10_000;
/// How often a working pod gets a spec whose failures seem to have another cause, before the spec is
/// blamed anyway.
pub const TRIAL_ATTEMPTS_MAX: u32 = 3;
/// How long a running container gets to start when a spec that was rolled back is tried again.
pub const TRIAL_RETRY_MS: u64 = 1_800_000;
/// How often the replacement of a working pod or volume is checked again after a refusal.
pub const REPLACEMENT_CHECK_MS: u64 = 30_000;
/// How long a cluster may be not `Ready` before its upgrade counts as stopped, or as deferred if it has
/// not begun. Every cluster is briefly not `Ready` when another operator takes over.
pub const UPGRADE_UNREADY_MS: u64 = 60_000;
/// The space that a volume needs for the log and the engine's journals, as in etcd's default quota.
pub const VOLUME_HEADROOM_BYTES: u64 = 528 << 20;
/// How long a resync that keeps being interrupted can block discarding another node's volume.
pub const RESYNC_GRACE_MS: u64 = 3_600_000;
/// How long to wait for an online file system resize before recreating the pod to remount the
/// volume. Most drivers resize on the kubelet's next pod sync.
pub const FILE_SYSTEM_RESIZE_MS: u64 = 300_000;
/// How full a volume, or the etcd quota that follows its size, may get before it is expanded.
pub const GROW_AT_PERCENT: u64 = 80;
/// How long a volume's size must be unchanged before it is expanded. The node's free space and quota
/// follow a resize with a delay.
pub const GROW_SETTLE_MS: u64 = 5_000;
/// Requeue interval while a volume that can grow is over half full, since free space wakes nothing.
pub const GROW_POLL_MS: u64 = 2_000;
/// How long a node may wait for a volume of a new storage class before that is reported.
pub const PROVISIONING_MAX_MS: u64 = 60_000;
/// How long a copy may wait to leave an expiring host before the status asks for help.
pub const EVACUATION_MAX_MS: u64 = 600_000;
/// The same while a node resyncs.
pub const EVACUATION_RESYNC_MAX_MS: u64 = 3_600_000;
/// Requeue interval during a requested scrub, since its progress wakes nothing.
pub const SCRUB_POLL_MS: u64 = 1_000;
/// Maximum number of scrub requests that a node accepts in one command.
pub const SCRUB_REQUESTS_MAX: usize = 8;
/// How long the pods of complete nodes may take to start before manual intervention is requested.
pub const STARTING_MAX_MS: u64 = 60_000;
/// Minimum timeout of one read or write of the election lease, including its retry.
pub const LEASE_CALL_MS: u64 = 1_000;
/// Maximum number of times the election's timing is doubled for a slow API server. With the
/// defaults, a call may then outlast the 10 s for which Kubernetes waits for a webhook.
pub const LEASE_DOUBLINGS_MAX: u32 = 4;
/// The number of consecutive fast renewals that halve the election's timing again. A single fast
/// response from a busy API server proves little.
pub const LEASE_QUICK_WRITES: u32 = 10;
/// How long after a write timeout a non-leader keeps the election's timing doubled.
pub const LEASE_STRETCH_KEPT_MS: u64 = 60_000;
/// How late a renewal must be before a follower takes the lease from a leader whose host is silent. A
/// read of the lease that takes this long shows that the API server may be the cause.
pub const LEASE_OVERDUE_MS: u64 = 200;
/// How soon a follower reads the lease again after a slow read, if the leader's host is silent.
pub const LEASE_REREAD_MS: u64 = 100;
/// How long after its last read of the lease a follower keeps monitoring the leader's host.
pub const LEASE_UNREAD_MAX_MS: u64 = 10_000;
/// How long a suspended leader keeps what it knows. It exceeds the 15 s for which a lost API server
/// stays in its Service.
pub const LEASE_SUSPENDED_MAX_MS: u64 = 30_000;
/// A silent member leaves its group's Service once another member has been heard this much later.
/// `detection.silenceMinMs` applies instead if it is longer.
pub const MEMBER_SILENT_MS: u64 = 3_000;
/// Requeue interval while a silent member is still in the Service of a reachable group.
pub const MEMBER_SILENT_POLL_MS: u64 = 1_000;
/// How long a group must have been reachable before a silent member is replaced, however short
/// `failover.replaceAfterMs` is. After a partition, members and kubelets reconnect one by one.
pub const GROUP_RECONNECT_MS: u64 = 30_000;
/// Maximum age of a group member's data that counts as caught up.
pub const MEMBER_LAG_MAX_MS: u64 = 5_000;
/// A member leaves its group's Service once its data is this much older than another member's. It
/// exceeds the 10 s after which a node abandons a silent source.
pub const MEMBER_STALE_MS: u64 = 30_000;
/// Maximum interval between reconciles of a cluster with replica groups, whose lag wakes nothing.
pub const GROUP_REPLAN_MS: u64 = 5_000;
/// How many epochs a site that is promoted by force may use before they could collide with those of
/// another site that was promoted at the same time.
pub const SITE_EPOCH_RANGE: u64 = 1 << 24;
/// How many such ranges the sites' names are hashed into: the largest prime below 2^16.
pub const SITE_EPOCH_RANGES: u64 = 65_521;
/// How long before its expiry a site certificate that is in use is warned about.
pub const SITE_CERTIFICATE_WARNING_DAYS: i64 = 90;
/// How long the primary must report a follower as lost or far behind before that follower leaves the
/// Service `NAME-ha`. Followers reconnect after every view change.
pub const FORWARDER_DETACHED_MS: u64 = 1_000;

/// The hosts that the hints of one endpoint may name. Kubernetes sets this limit.
pub const HOSTS_PER_ENDPOINT_HINT_MAX: usize = 8;
/// The hosts without a relay that are named to the nodes.
pub const HOSTS_WITHOUT_RELAY_PUSHED_MAX: usize = 64;
/// The length of `status.hostsWithoutRelay`.
pub const HOSTS_WITHOUT_RELAY_LISTED_MAX: usize = 16;
/// The hosts that one clause of a condition's message names.
pub const HOSTS_IN_MESSAGE_MAX: usize = 5;
/// How long kube-proxy may take to apply a change. It leaves a second between two updates.
pub const SERVICE_UPDATE_MS: u64 = 2_000;
