//! The reasons of the conditions `BackedUp`, `Restored` and `EarlierArchive`.

string_enum! {
    /// The state of backups or of a restore. Those from `InvalidConfiguration` to `CutoverAborted`
    /// are causes that `standby-node` reports.
    BackupReason {
        /// `BackedUp`: committed writes reach the archive in time.
        Archiving = "Archiving",
        /// `BackedUp`, with status `Unknown`: the cluster is hibernated or a replica cluster.
        Suspended = "Suspended",
        /// `BackedUp`: the cluster was demoted or hibernated, and its archive does not record that yet.
        Suspending = "Suspending",
        /// `BackedUp`: the cluster is starting, or the first base backup is not complete.
        AwaitingFirstBackup = "AwaitingFirstBackup",
        /// `BackedUp`: the archiver does not run, or does not report.
        ArchiverUnavailable = "ArchiverUnavailable",
        /// `BackedUp`: a committed write has not been archived in time.
        ArchiveLagging = "ArchiveLagging",
        /// `BackedUp`: writes were not archived, and no later base backup is complete yet.
        ArchiveGap = "ArchiveGap",
        /// `BackedUp`: the last verification failed.
        VerificationFailed = "VerificationFailed",
        /// `Restored`: the data was restored or imported.
        Restored = "Restored",
        /// `Restored`: the restore is starting or running.
        Restoring = "Restoring",
        /// `Restored`: the cluster has data from elsewhere, so nothing was restored.
        NotRestored = "NotRestored",
        /// `Stalled`: the restore failed; `Restored` has the cause.
        RestoreFailed = "RestoreFailed",
        /// A setting, or a Secret with credentials, CAs or keys, is missing or invalid.
        InvalidConfiguration = "InvalidConfiguration",
        /// The store does not answer, or answers with an error of its own.
        StoreUnreachable = "StoreUnreachable",
        /// The store rejects the credentials.
        AccessDenied = "AccessDenied",
        /// The bucket does not exist.
        BucketNotFound = "BucketNotFound",
        /// The store has no backup of that cluster.
        ArchiveNotFound = "ArchiveNotFound",
        /// The store has backups of several clusters with that name, and none was chosen.
        ArchiveAmbiguous = "ArchiveAmbiguous",
        /// The archive belongs to another interface or another history.
        ArchiveConflict = "ArchiveConflict",
        /// Another cluster still writes the archive, so it was not restored.
        ArchiveInUse = "ArchiveInUse",
        /// An object is missing, truncated or fails its checksum.
        ArchiveDamaged = "ArchiveDamaged",
        /// A newer version wrote the archive.
        NewerFormat = "NewerFormat",
        /// The encryption key of an object is missing or wrong.
        WrongKey = "WrongKey",
        /// The restore target is outside the archive.
        TargetOutOfRange = "TargetOutOfRange",
        /// A clock step makes the restore time match several states.
        TargetAmbiguous = "TargetAmbiguous",
        /// The file is not a usable etcd snapshot.
        InvalidSnapshot = "InvalidSnapshot",
        /// No node feeds the archiver, or the etcd to copy does not answer.
        SourceUnreachable = "SourceUnreachable",
        /// The volume is full, in use or failing.
        VolumeError = "VolumeError",
        /// Any other failure; the message has the cause.
        Failed = "Failed",
        /// The source rejects the credentials, or one side does not trust the other's certificate.
        SourceAccessDenied = "SourceAccessDenied",
        /// The source has compacted revisions that were not copied yet.
        SourceCompacted = "SourceCompacted",
        /// The source cannot be copied or followed in the requested way.
        SourceUnsupported = "SourceUnsupported",
        /// The endpoints lead to another cluster or history than the one that was copied.
        SourceChanged = "SourceChanged",
        /// The source has a `CORRUPT` alarm that this cutover did not raise.
        SourceAlarm = "SourceAlarm",
        /// The source's users or roles have changed since they were copied.
        SourceAuthChanged = "SourceAuthChanged",
        /// The source's data exceeds the quota.
        SourceExceedsQuota = "SourceExceedsQuota",
        /// The source's keys do not fit in the memory limit.
        SourceExceedsMemory = "SourceExceedsMemory",
        /// The source's data does not fit on the volume.
        SourceExceedsVolume = "SourceExceedsVolume",
        /// The copy would lack writes or keys of the source.
        CopyIncomplete = "CopyIncomplete",
        /// The source still answers, so the cutover cannot finish.
        SourceRunning = "SourceRunning",
        /// The copy differs from the source.
        HashMismatch = "HashMismatch",
        /// No primary takes the mirror's calls.
        TargetUnreachable = "TargetUnreachable",
        /// The cutover was aborted, timed out, or lost its freeze.
        CutoverAborted = "CutoverAborted",
        /// `Restored`, `Available` and `Ready`: the cluster follows an etcd until its cutover.
        Mirroring = "Mirroring",
        /// `Restored`: a cutover is in progress, so the source may refuse writes too.
        CuttingOver = "CuttingOver",
        /// `Restored`: the mirror does not run, or does not report.
        MirrorUnavailable = "MirrorUnavailable",
        /// `Restored`: `backup.onCreate` found no archive, so the cluster starts empty.
        NoArchive = "NoArchive",
        /// `EarlierArchive`: the cluster did not start with the data of that archive.
        ArchiveIgnored = "ArchiveIgnored",
    }
}
