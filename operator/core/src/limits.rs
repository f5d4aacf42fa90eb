//! Every threshold and bound the planner uses, with its unit. What users may change stands in the
//! resource's `spec.failover`; this module holds the defaults of the rest and never decides.

/// A suspicion that changes nothing is told only when it has lasted so long, in milliseconds: after a
/// change of view followers connect anew.
pub const SUSPICION_TOLD_MS: u64 = 1_000;
/// How long a failed primary without a successor keeps its address, in milliseconds. Taking it out
/// costs the next change of the slice up to a second.
pub const BLOCKED_BEFORE_WITHDRAWN_MS: u64 = 1_000;
/// For so long after a planned move was recorded the read-write address stays the old primary's, which
/// passes requests on, unless the next one serves before, in milliseconds: what hosts do to follow a change
/// would slow down what writers wait for.
pub const PUBLISH_DELAY_MAX_MS: u64 = 500;
/// For so long everything else lets the steps of a failover or planned move go first, in milliseconds.
pub const FAILOVER_PRIORITY_MS: u64 = 1_000;
/// Read leases of one epoch are over so long after the next one was recorded, in milliseconds: 300 and 30 of the nodes
/// (V5), and the time in which they adopt it.
pub const LEASES_OVER_MS: u64 = 400;
/// How long a drained report is waited for after a step-down before the synchronous node is promoted
/// without it, in milliseconds.
pub const DRAIN_MAX_MS: u64 = 5_000;
/// `durability: Available`: how long a replacement may take to get everything before the primary goes
/// alone, in milliseconds.
pub const ALONE_AFTER_MS: u64 = 5_000;
/// A primary that the operator hears and no other node does is replaced after this, in milliseconds, or after
/// `detection.silenceMinMs` if that is longer.
pub const PRIMARY_ISOLATED_MS: u64 = 3_000;
/// A follower that is waited for and from which the primary has heard nothing for so long is watched more
/// closely, in milliseconds: it answers a heartbeat ten times a second.
pub const SILENT_PEER_MS: u64 = 500;
/// The most nodes a primary is told to wait for at once. The first that has everything is taken.
pub const AWAIT_NODES_MAX: usize = 3;
/// A node that lags by more entries than this is not waited for while writes are going.
pub const HEAL_LAG_ENTRIES_MAX: u64 = 10_000;
/// How long an operator that has just taken over waits for nodes to speak before it fails over in a view
/// that none of them has confirmed, in milliseconds.
pub const TAKEOVER_GRACE_MS: u64 = 3_000;
/// The same where a node has confirmed the view, in milliseconds, and at most `detection.silenceMaxMs`: a node that was
/// away when later views were adopted confirms an older one that was put back. Whoever knows a later one may just be
/// starting, and the operator tries again to reach it only after up to half a second.
pub const TAKEOVER_GRACE_CONFIRMED_MS: u64 = 1_500;
/// The most entries beyond those known to exist that a consent to loss may name.
pub const LOSS_BEYOND_KNOWN_MAX: u64 = 1_000_000_000;
/// So many more entries than anybody heard of may stand in a history that was given up: what was acknowledged after the
/// last report, and what a primary went on with that nobody could reach. At 20,000 writes a second that takes 39 days; a
/// longer jump of revisions costs nothing.
pub const UNREPORTED_ENTRIES_MAX: u64 = 1 << 36;
/// How far above the highest known epoch a recovery without everybody goes on, so that nodes which could
/// not be asked are below it.
pub const RECOVERY_EPOCH_MARGIN: u64 = 1_000;
/// The primary is moved to a better place only after the cluster has been healthy for so long, in
/// milliseconds.
pub const PREFERRED_AFTER_MS: u64 = 60_000;
/// A standby gives way to a node that is farther from the primary only after that has kept up for so long, in milliseconds.
pub const FARTHER_AFTER_MS: u64 = 600_000;
/// A state machine may work on the same entries so many times longer than writes may wait for a disk.
pub const STATE_STUCK_TIMES: u64 = 10;
/// An awaited node that has not acknowledged for so long while writes wait breaks the promise, in
/// milliseconds.
pub const AWAITED_STALLED_MS: u64 = 1_500;
/// A pod that is being deleted on a host that does not answer is removed by force after this, in
/// milliseconds.
pub const POD_TERMINATING_MAX_MS: u64 = 60_000;
/// The planner runs at least this often, in milliseconds, even if nothing happens.
pub const REPLAN_MAX_MS: u64 = 15_000;
/// The planner's shortest pause between two looks that only time brings about, in milliseconds.
pub const REPLAN_MIN_MS: u64 = 50;
/// How long a node may take to adopt a view it was told before the status calls it stalled, and before
/// another one that has everything is promoted, in milliseconds.
pub const ADOPT_MAX_MS: u64 = 10_000;
/// A pod that does not come to work for so long stops a rolling change, may be made anew, and is not counted on, in
/// milliseconds. Filling a large volume takes longer, and is told too.
pub const POD_STUCK_MS: u64 = 300_000;
/// For so long a node that is being filled, with interruptions, keeps another's old volume from being given up, in
/// milliseconds.
pub const RESYNC_GRACE_MS: u64 = 3_600_000;
/// How long a mounted file system may take to follow its volume, in milliseconds, before its pod is
/// replaced to mount it anew. Most drivers enlarge it by themselves, when the kubelet next looks at the pod.
pub const FILE_SYSTEM_RESIZE_MS: u64 = 300_000;
/// How long new pods of nodes that have everything may take to start before nobody counts on them any
/// more and a person is called, in milliseconds.
pub const STARTING_MAX_MS: u64 = 60_000;
/// One read or write of the election's lease may take at least so long, its second try included, in milliseconds.
pub const LEASE_CALL_MS: u64 = 1_000;
/// So often the times of the election are doubled for a slow API server: by default a call may then take longer than the
/// 10 s for which Kubernetes waits for a webhook.
pub const LEASE_DOUBLINGS_MAX: u32 = 4;
/// So many quick renewals in a row halve them again: one quick answer of a busy API server says little.
pub const LEASE_QUICK_WRITES: u32 = 10;
/// For so long after a write was given up a replica that does not lead keeps them doubled, in milliseconds.
pub const LEASE_STRETCH_KEPT_MS: u64 = 60_000;
