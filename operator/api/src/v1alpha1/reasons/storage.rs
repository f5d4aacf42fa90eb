//! The reasons of the conditions `Importing` and `StorageWarning`.

string_enum! {
    /// What a node reports about its database, although it works.
    extensible StorageReason {
        /// `Importing`: an import has begun and not finished, so no pack runs.
        ImportInProgress = "ImportInProgress",
        /// `StorageWarning`: a volume has too few inodes left for more blobs.
        InodesLow = "InodesLow",
        /// `StorageWarning`: the primary's last pack failed.
        PackFailed = "PackFailed",
        /// `StorageWarning`: the last transaction ID is ahead of the primary's clock.
        TransactionsInFuture = "TransactionsInFuture",
        /// `StorageWarning`: a volume is filling up, and `storage.maxSize` cannot expand it.
        CannotExpand = "CannotGrow",
        /// `StorageWarning`: the volumes cannot move to the storage class in the spec, or off an
        /// expiring host. The latter also sets `Stalled`.
        VolumeReplacementBlocked = "VolumeReplacementBlocked",
        /// `StorageWarning`: a node cannot read its files to verify them.
        ScrubFailing = "ScrubFailing",
        /// `StorageWarning`: a pod tolerates Karpenter's taint, so nothing delays its host's removal.
        DisruptionTolerated = "DisruptionTolerated",
    }
}
