//! The states of a replica group.

string_enum! {
    /// The `reason` of a group in `status.replicaGroups`, and of the `GroupsInSync` condition.
    /// Later variants are more serious, and the most serious one is reported.
    GroupReason {
        /// Every node is reachable and caught up.
        InSync = "InSync",
        /// The group is no longer in the spec, and its nodes are being removed.
        Removing = "Removing",
        /// A node replicates, but is far behind.
        Lagging = "Lagging",
        /// A node is resyncing from a snapshot.
        Resyncing = "Resyncing",
        /// A node is missing, starting or broken.
        MembersNotReady = "MembersNotReady",
        /// A node reaches none of its sources.
        Disconnected = "Disconnected",
        /// The operator reaches no node of the group.
        Unreachable = "Unreachable",
        /// The group is not created until the cluster runs, with an image that serves the feed.
        WaitingForFeed = "WaitingForFeed",
        /// A node holds writes that its source lacks, and has stopped replicating.
        Diverged = "Diverged",
        /// The cluster is hibernated.
        Hibernated = "Hibernated",
    }
}
