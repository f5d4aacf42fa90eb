//! The properties that the simulation checks. V1 to V11 are the rules in `docs/architecture.md`.
//! Client responses (V5) are checked by [`crate::history`].

pub mod acknowledged_is_durable;
pub mod adopted_epoch_is_kept;
pub mod committed_is_never_truncated;
pub mod complete_nodes_are_in_sync;
pub mod healed;
pub mod recovery_uses_higher_epoch;
pub mod rollback_is_detected;
pub mod single_history;
pub mod switchover_stops_primary_first;
pub mod views_are_safe;
pub mod writes_survive_outage;

/// A property that must hold in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// V1: an acknowledged write is durable on every node of the complete set.
    AcknowledgedIsDurable,
    /// V2: a node only adopts recorded views, and only replies in the epoch it has stored.
    AdoptedEpochIsKept,
    /// V3: only the primary of a view acknowledges writes in it.
    OnlyPrimaryAcknowledges,
    /// V3: every view is a valid successor of the previous one.
    ViewsAreValid,
    /// V4: a node is recorded as complete only if it has every acknowledged write.
    CompleteNodesAreInSync,
    /// V5: no response is older than one that was returned before its request was sent.
    NoStaleResponses,
    /// Every read matches the model of etcd at its revision.
    ResponsesMatchModel,
    /// V6: all nodes apply the same entries, with the same results as the model, and no write twice.
    SingleHistory,
    /// V6: committed entries are never truncated.
    CommittedIsNeverTruncated,
    /// V7: a primary continues alone only with `Available` durability.
    StrictIsNeverAlone,
    /// V8: a switchover stops and drains the old primary before it changes the view.
    SwitchoverStopsPrimaryFirst,
    /// V9: writes continue without the API server and the operators.
    WritesSurviveOutage,
    /// V10: an epoch that a node has adopted is never recorded with another view.
    EpochIsNotReused,
    /// V10: a node that is pushed two different views of one epoch acknowledges nothing in it.
    ConflictingViewStopsWrites,
    /// V11: a volume that lost acknowledged entries is detected.
    RollbackIsDetected,
    /// V11: an intact volume is never discarded.
    IntactVolumeIsKept,
    /// The state machine applies every committed entry without an error.
    EntriesApply,
    /// A watcher sees every event exactly once and in order.
    WatchDelivery,
    /// Every plan and every `Ready` condition has a reason.
    ReasonIsGiven,
    /// The `Retain` deletion policy keeps the PVCs of a deleted cluster.
    VolumesAreRetained,
    /// The cluster heals after the faults end, and a deleted cluster is released.
    Liveness,
    /// All nodes reach the same state after writes stop.
    Convergence,
}
