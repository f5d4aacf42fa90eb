//! Why a primary was replaced.

string_enum! {
    /// The value of `.status.failovers[].fault` and of the `fault` label of `standby_operator_failovers_total`.
    Fault {
        /// The primary's pod no longer exists, even if another pod now has its name.
        PodGone = "PodGone",
        /// Kubernetes reports that the primary's container has terminated.
        ContainerTerminated = "ContainerTerminated",
        /// The primary's process restarted, and the role does not survive a restart (V3).
        Restarted = "Restarted",
        /// The primary's pod now has a different volume.
        VolumeReplaced = "VolumeReplaced",
        /// The primary is unreachable, and its peers confirm it or no write can be acknowledged anyway.
        Unreachable = "Unreachable",
        /// The primary's commit index does not advance although writes are waiting.
        WritePathStuck = "WritePathStuck",
        /// The primary refuses its role.
        RoleRefused = "InDoubt",
        /// A node of the complete set knows of committed entries that the primary is missing (V11).
        MissingCommitted = "LacksCommitted",
        /// Not a failure: the primary stepped down for a switchover (V8).
        Switchover = "Handover",
    }
}
