//! The Events that the operator emits on a `StandbyCluster`.

string_enum! {
    /// The `type` of an Event.
    EventType {
        /// Expected operation.
        Normal = "Normal",
        /// A failure, a risk, or something that needs attention.
        Warning = "Warning",
    }
}

string_enum! {
    /// The `reason` of an Event.
    EventReason {
        /// The first primary was chosen.
        FirstView = "FirstView",
        /// A node became the synchronous standby.
        Synchronous = "Synchronous",
        /// A node is receiving a snapshot or a long log.
        Resyncing = "Resyncing",
        /// A node has finished its resync.
        CaughtUp = "CaughtUp",
        /// A switchover started or completed.
        Switchover = "Switchover",
        /// A standby was promoted after the primary failed.
        Failover = "Failover",
        /// A node is unreachable from one side only, which does not count as a failure.
        Suspicion = "Suspicion",
        /// The primary acknowledges writes without a synchronous standby.
        Alone = "Alone",
        /// A pending standby did not keep up and was dropped.
        PendingStandbyDropped = "PromiseEnded",
        /// The cluster is blocked until the administrator acts or a node returns.
        ActionNeeded = "ActionNeeded",
        /// A node is waiting for a host that is unreachable or gone.
        WaitingForHost = "WaitsForHost",
        /// An API call that may be blocking writes timed out.
        ApiServerSlow = "ApiServerSlow",
        /// A lost view was recovered from the nodes.
        ViewRecovered = "ViewRecovered",
        /// A node that may be missing acknowledged writes was promoted with a data-loss approval.
        DataLossAccepted = "DataLossAccepted",
        /// A failover is delayed because too many recent ones were based on suspicion.
        FailoverThrottled = "FailoverHeldBack",
        /// A request is malformed or unsafe.
        RequestRefused = "OrderRefused",
        /// The cluster is paused, so the operator changes nothing.
        Paused = "Paused",
        /// A node outside the complete set knows of committed entries that the primary is missing.
        PrimaryRefused = "PrimaryDoubted",
        /// A PVC is being deleted, or its volume is lost, while its node is still needed.
        VolumeTerminating = "VolumeEnding",
        /// A PVC was created.
        PvcCreated = "ClaimCreated",
        /// A pod was created.
        PodCreated = "PodCreated",
        /// A pod was deleted.
        PodDeleted = "PodDeleted",
        /// A PVC was deleted.
        PvcDeleted = "ClaimDeleted",
        /// A PVC's request was raised to `spec.storage.size`, or toward `maxSize`.
        PvcExpanded = "ClaimGrown",
        /// The storage class does not allow volume expansion, or `maxSize` is reached.
        CannotExpand = "CannotGrow",
        /// A pod or PVC that does not belong to the cluster has a name that a node needs.
        NameTaken = "NameTaken",
        /// A Secret of an earlier cluster with the same name still exists.
        SecretLeftOver = "SecretLeftOver",
        /// Another client keeps modifying one of the cluster's Services.
        ServiceChanged = "ServiceChanged",
        /// The API server rejects an object, for example because of a quota or a webhook.
        ObjectRefused = "ObjectRefused",
        /// A rolling update stopped because an updated pod did not become healthy.
        RolloutStopped = "RolloutStopped",
        /// A pod has not started for five minutes although its host is ready.
        PodStuckStarting = "PodDoesNotStart",
        /// A pod has been terminating for five minutes although its host is ready.
        PodStuckTerminating = "PodDoesNotEnd",
        /// A node found another cluster's data on its volume and does not start.
        ForeignVolume = "ForeignVolume",
        /// The cluster is preparing to hibernate.
        Hibernating = "Hibernating",
        /// The spec is invalid.
        Invalid = "Invalid",
        /// A node's image does not support the cluster's format level.
        UnsupportedImage = "UnsupportedImage",
        /// A node found data of another interface on its volume and does not start.
        InterfaceMismatch = "InterfaceMismatch",
        /// A node refused a command from the operator.
        CommandRefused = "CommandRefused",
        /// A replica group is unreachable, cut off from its sources, or diverged.
        GroupOutOfSync = "GroupOutOfSync",
        /// The site stopped accepting writes and issued a promotion token.
        SiteDemoted = "SiteDemoted",
        /// A replica cluster became the home site.
        SitePromoted = "SitePromoted",
        /// The site stopped accepting writes because another was promoted by force.
        SiteSuperseded = "SiteSuperseded",
        /// A site certificate that is in use expires soon.
        SiteCertificateExpiring = "SiteCertificateExpiring",
        /// The format level was raised, so older images can no longer open the volumes.
        FormatLevelRaised = "FormatLevelRaised",
        /// Writes have begun to reach the archive, or reach it again.
        Archiving = "Archiving",
        /// A base backup is complete.
        BackupCompleted = "BackupCompleted",
        /// Writes do not reach the archive.
        BackupFailing = "BackupFailing",
        /// The archive has a new period that cannot be restored.
        ArchiveGap = "ArchiveGap",
        /// An object of the archive is lost or unreadable.
        ArchiveDamaged = "ArchiveDamaged",
        /// A verification succeeded.
        BackupVerified = "BackupVerified",
        /// A verification failed.
        VerificationFailed = "VerificationFailed",
        /// The storage class keeps the temporary volume of every verification.
        VerificationVolumeRetained = "VerificationVolumeRetained",
        /// The backups are on a volume that is deleted with its namespace.
        BackupVolumeNotRetained = "BackupVolumeNotRetained",
        /// The store holds backups of an earlier cluster with this name, which were not restored.
        EarlierArchive = "EarlierArchive",
        /// `backup.onCreate` found no archive, so the cluster starts empty.
        NoArchive = "NoArchive",
        /// The data that `spec.bootstrap` or `backup.onCreate` names is on the first node's volume.
        Restored = "Restored",
        /// A restore failed, or `spec.bootstrap` was ignored.
        RestoreFailed = "RestoreFailed",
        /// A cutover makes the followed etcd refuse writes.
        SourceFrozen = "SourceFrozen",
        /// A cutover was undone, and the followed etcd accepts writes again.
        SourceThawed = "SourceThawed",
        /// A node is much slower than its peers.
        NodeSlow = "NodeSlow",
        /// A scrub found damaged files on a node.
        DataDamaged = "DataDamaged",
        /// Two etcd nodes hold different data at the same revision.
        HashMismatch = "HashMismatch",
        /// The volumes cannot move to the storage class in the spec.
        VolumeReplacementBlocked = "VolumeReplacementBlocked",
        /// The cluster is being deleted, and its PVCs or CAs stay.
        Retained = "Retained",
        /// A scratch copy has expired, but may hold writes and so is not deleted.
        ScratchCopyKept = "ScratchCopyKept",
        /// `spec.resources` gives the nodes no CPU request.
        NoCpuRequest = "NoCpuRequest",
        /// A certificate that the user supplies expires soon.
        CertificateExpiring = "CertificateExpiring",
        /// A certificate that the user supplies has expired.
        CertificateExpired = "CertificateExpired",
    }
}

impl EventReason {
    /// The types with which this reason is emitted; the first is the usual one.
    ///
    /// Some reasons have both: `Alone` is `Normal` in a single-node cluster, `PvcDeleted` is `Normal` for a volume that
    /// is surplus or intact, and `PodDeleted` is a `Warning` when the deletion is forced. `NoArchive` is a `Warning`
    /// only from operators before 0.9.
    #[must_use]
    pub const fn types(self) -> &'static [EventType] {
        use EventType::{Normal, Warning};
        // There is no wildcard, so that a new routine Event cannot become a warning by default.
        match self {
            Self::Alone | Self::PvcDeleted => &[Warning, Normal],
            Self::PodDeleted | Self::NoArchive => &[Normal, Warning],
            Self::FirstView
            | Self::Synchronous
            | Self::Resyncing
            | Self::CaughtUp
            | Self::Switchover
            | Self::PvcCreated
            | Self::PodCreated
            | Self::PvcExpanded
            | Self::SiteDemoted
            | Self::SitePromoted
            | Self::FormatLevelRaised
            | Self::Archiving
            | Self::BackupCompleted
            | Self::BackupVerified
            | Self::Restored
            | Self::Retained
            | Self::SourceThawed
            | Self::Hibernating => &[Normal],
            Self::Failover
            | Self::Suspicion
            | Self::PendingStandbyDropped
            | Self::ActionNeeded
            | Self::WaitingForHost
            | Self::ApiServerSlow
            | Self::ViewRecovered
            | Self::DataLossAccepted
            | Self::FailoverThrottled
            | Self::RequestRefused
            | Self::Paused
            | Self::PrimaryRefused
            | Self::VolumeTerminating
            | Self::CannotExpand
            | Self::NameTaken
            | Self::SecretLeftOver
            | Self::ServiceChanged
            | Self::ObjectRefused
            | Self::RolloutStopped
            | Self::PodStuckStarting
            | Self::PodStuckTerminating
            | Self::ForeignVolume
            | Self::Invalid
            | Self::UnsupportedImage
            | Self::InterfaceMismatch
            | Self::CommandRefused
            | Self::GroupOutOfSync
            | Self::SiteSuperseded
            | Self::SiteCertificateExpiring
            | Self::BackupFailing
            | Self::ArchiveGap
            | Self::ArchiveDamaged
            | Self::VerificationFailed
            | Self::VerificationVolumeRetained
            | Self::BackupVolumeNotRetained
            | Self::EarlierArchive
            | Self::RestoreFailed
            | Self::SourceFrozen
            | Self::NodeSlow
            | Self::DataDamaged
            | Self::HashMismatch
            | Self::VolumeReplacementBlocked
            | Self::ScratchCopyKept
            | Self::NoCpuRequest
            | Self::CertificateExpiring
            | Self::CertificateExpired => &[Warning],
        }
    }

    /// The usual type of an Event with this reason. See [`Self::types`] for the exceptions.
    #[must_use]
    pub const fn default_type(self) -> EventType {
        self.types()[0]
    }
}
