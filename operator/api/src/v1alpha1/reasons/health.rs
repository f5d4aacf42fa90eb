//! The reasons of conditions about nodes that work, but are slow, damaged or too few.

string_enum! {
    /// Why a cluster that works is degraded.
    extensible HealthReason {
        /// `SlowNodes`: writes wait for a slow primary or standby.
        WritesDelayed = "WritesDelayed",
        /// `SlowNodes`: only nodes that writes do not wait for are slow.
        ReplicaSlow = "ReplicaSlow",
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
    }
}
