//! The reasons of a `StandbyCluster`'s conditions.

use super::{BackupReason, GroupReason, RelayReason, SiteReason};

string_enum! {
    /// The state of a cluster's failover state machine.
    ///
    /// Conditions use it as their reason when no more specific one applies. It is not the value of `.status.phase`,
    /// which is a human-readable summary.
    #[derive(Default)]
    Phase {
        /// The recorded view has not been read yet.
        #[default]
        ViewUnknown = "ViewUnknown",
        /// A new cluster finds out which volumes and archives exist under its name.
        Surveying = "Surveying",
        /// No candidate is known to have the writes of all others, so the user must choose one.
        StartBlocked = "StartBlocked",
        /// There is no view, and not every node has reported that its volume is new.
        AwaitingNodes = "AwaitingNodes",
        /// There is no view and every volume is new, so the first view is being recorded.
        FirstView = "FirstView",
        /// The recorded view is behind the nodes; a view above their highest epoch is being recorded.
        Recovering = "Recovering",
        /// The recorded view is behind the nodes, and some node is unreachable (V10).
        RecoveryBlocked = "RecoveryBlocked",
        /// The primary has not adopted the recorded view yet.
        Adopting = "Adopting",
        /// The view has no synchronous standby, and one is being established (V4).
        Establishing = "Establishing",
        /// The primary and a synchronous standby acknowledge writes.
        Healthy = "Healthy",
        /// The primary acknowledges writes without a synchronous standby (V7).
        Alone = "Alone",
        /// The synchronous standby has failed or is leaving, and a replacement is being established.
        ReplacingSynchronous = "ReplacingSynchronous",
        /// A pending standby does not keep up, and a new epoch is releasing the primary from waiting for it.
        DroppingPendingStandby = "EndingPromise",
        /// The target of a switchover is being made the synchronous standby.
        PreparingSwitchover = "PreparingHandover",
        /// The primary is stepping down for a switchover (V8).
        SwitchingOver = "HandingOver",
        /// The primary stepped down because it is fenced, and no standby can take over.
        PrimaryFenced = "GaveUp",
        /// Only the operator cannot reach the primary.
        Suspected = "Suspected",
        /// The primary failed just after an operator takeover; nodes get time to report a later view (V10).
        Confirming = "Confirming",
        /// Too many recent failovers were based on suspicion, so this suspicion must last longer.
        FailoverThrottled = "HeldBack",
        /// The primary has failed, and a node of the complete set is being promoted.
        FailingOver = "FailingOver",
        /// The primary has failed, and no node of the complete set is reachable.
        FailoverBlocked = "FailoverBlocked",
        /// The primary has failed, and pods of the complete set are starting.
        Starting = "Starting",
        /// The primary has failed, and `failover.mode` is `Manual`.
        AwaitingManualFailover = "AwaitingPerson",
        /// The pods are being shut down for hibernation.
        Hibernating = "Hibernating",
        /// There are no pods; the volumes and the view are kept.
        Hibernated = "Hibernated",
        /// The cluster is being deleted.
        Deleting = "Deleting",
        /// The cluster is a read-only copy of another site.
        Replica = "Replica",
        /// The primary is stepping down so that another site can take over.
        Demoting = "Demoting",
        /// A replica cluster is becoming the home site.
        PromotingSite = "PromotingSite",
        /// Another site was promoted by force, so this one accepts no more writes.
        Superseded = "Superseded",
    }
}

string_enum! {
    /// The `reason` of a condition. Each variant names the conditions that use it; in addition, `Ready` repeats the
    /// reason of `Available` or `Safe` when one of them is not `True`.
    ConditionReason {
        /// `Ready`: every node is healthy, writes are accepted, and a failover would lose nothing.
        ClusterIsReady = "ClusterIsReady",
        /// `Ready`: fewer nodes are healthy than the spec asks for.
        NodesNotHealthy = "NodesNotHealthy",
        /// `Ready`, `Reconciling`: the cluster is paused.
        Paused = "Paused",
        /// `Available`: the primary accepts writes.
        AcceptsWrites = "AcceptsWrites",
        /// `Available`: writes wait until a synchronous standby is established.
        NoSynchronousNode = "NoSynchronousNode",
        /// `Available`: the primary's disk is full.
        DiskFull = "DiskFull",
        /// `Available`: I/O on the primary's disk does not complete.
        DiskHung = "DiskHangs",
        /// `Available`: the database has reached its size quota.
        QuotaReached = "QuotaReached",
        /// `Available`: only the operator cannot reach the primary.
        PrimaryUnreachableFromOperator = "OnlyOperatorLostPrimary",
        /// `Available`, `Stalled`: no reachable node can report whether the primary works.
        PrimaryStateUnknown = "PrimaryOutOfSight",
        /// `Available`, `Safe`: the synchronous standby has failed or is leaving.
        SynchronousNodeFailed = "SynchronousNodeFailed",
        /// `Safe`: a standby is in sync and could take over now.
        CanFailOver = "CanFailOver",
        /// `Safe`: no standby could take over.
        NoCandidate = "NoCandidate",
        /// `Safe`: the primary acknowledges writes without a synchronous standby.
        Degraded = "Degraded",
        /// `Safe`, `Stalled`: a node knows of committed entries that the primary is missing.
        PrimaryMissingCommitted = "PrimaryLacksCommitted",
        /// `Reconciling`: pods are being replaced one at a time.
        RollingUpdate = "RollingChange",
        /// `Reconciling`: nothing is being changed.
        Steady = "Steady",
        /// `Stalled`: a node's pod cannot be scheduled.
        Unschedulable = "NoRoom",
        /// `Stalled`: the primary has not adopted the recorded view in time.
        NotAdopted = "NotAdopted",
        /// `Stalled`: the spec is invalid.
        Invalid = "Invalid",
        /// `Stalled`: no manual intervention is needed.
        Progressing = "Progressing",
        /// `Stalled`: a node's image does not support the cluster's format level.
        UnsupportedImage = "UnsupportedImage",
        /// `Stalled`: a node's volume holds data of another interface.
        InterfaceMismatch = "InterfaceMismatch",
        /// `Ready`: every node of a replica cluster serves reads, however old its data are.
        ServesReads = "ServesReads",
        /// `Stalled`: replication between sites needs manual intervention; the condition `Replicating`
        /// or `SitesConnected` has the cause.
        SiteLinkBroken = "SiteLinkBroken",
        /// `Available`: the keys fill their share of the primary's memory limit.
        MemoryFull = "MemoryFull",
        /// `Safe`: one host holds every complete copy. `Ready` does not repeat this reason.
        SingleHost = "SingleHost",
        /// `Ready`, `Available`, `Stalled`, `GroupsInSync`: the API server refuses one of the cluster's
        /// objects.
        ObjectRefused = "ObjectRefused",
        /// `SlowNodes`: writes wait for a slow primary or standby.
        WritesDelayed = "WritesDelayed",
        /// `SlowNodes`: only nodes that writes do not wait for are slow.
        ReplicaSlow = "ReplicaSlow",
        /// `SlowNodes`: a node's large reads have had no turn for many seconds.
        ReadsDelayed = "ReadsDelayed",
        /// `DataDamaged`: the operator will rebuild the damaged nodes.
        Repairing = "Repairing",
        /// `DataDamaged`: a damaged node cannot be rebuilt without manual intervention.
        RepairBlocked = "RepairBlocked",
        /// `DataDamaged`: two etcd nodes hold different data at the same revision.
        HashMismatch = "HashMismatch",
        /// `Safe`: every node that could take over is damaged.
        DataDamaged = "DataDamaged",
        /// `Ready`: there are fewer standbys than `spec.synchronousStandbys`.
        TooFewStandbys = "TooFewStandbys",
        /// `Reconciling`: the volumes are moving to another storage class.
        ReplacingVolumes = "ReplacingVolumes",
        /// `Safe`, which stays true: one zone holds every complete copy, although a node runs in
        /// another.
        SingleZone = "SingleZone",
        /// `Stalled`: a pod of the current spec failed, and has the last healthy spec again.
        RolledBack = "RolledBack",
        /// `Stalled`: another controller's finalizer holds a deleted pod or PVC.
        FinalizerPending = "FinalizerPending",
        /// `Ready`, `Available`, `Safe`, `Stalled`: a bug in the operator keeps it from reconciling this cluster.
        InternalError = "InternalError",
        /// `Ready`, `Available`, `Stalled`: a certificate that the user supplies has expired.
        CertificateExpired = "CertificateExpired",
        /// `Ready`: the primary cannot apply `spec.etcd.users`.
        UsersNotApplied = "UsersNotApplied",
        /// `Ready`: a declared user's Secret does not hold a valid certificate yet.
        AwaitingUserSecrets = "AwaitingUserSecrets",
        /// `Importing`: an import has begun and not finished, so no pack runs.
        ImportInProgress = "ImportInProgress",
        /// `StorageWarning`: a volume has too few inodes left for more blobs.
        InodesLow = "InodesLow",
        /// `StorageWarning`: the primary's last pack failed.
        PackFailed = "PackFailed",
        /// `StorageWarning`: the last transaction ID is ahead of the primary's clock.
        TransactionsInFuture = "TransactionsInFuture",
        /// `StorageWarning`: a volume cannot reach `storage.size` or grow as it fills, or its expansion is overdue.
        CannotExpand = "CannotGrow",
        /// `StorageWarning`: the volumes cannot move to the storage class in the spec, or off an
        /// expiring host. The latter also sets `Stalled`.
        VolumeReplacementBlocked = "VolumeReplacementBlocked",
        /// `StorageWarning`: a node cannot read its files to verify them.
        ScrubFailing = "ScrubFailing",
        /// `StorageWarning`: a pod tolerates Karpenter's taint, so nothing delays its host's removal.
        DisruptionTolerated = "DisruptionTolerated",
        ..Phase
        ..BackupReason
        ..GroupReason
        ..RelayReason
        ..SiteReason
    }
}
