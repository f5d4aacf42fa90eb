//! The invariants by name, and how a run fails. A violation unwinds from the check that found it to [`catch`].

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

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
    /// Every read matches the model at its revision or tid.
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
    /// V12: a node that never takes over holds only committed entries and the views of their epochs.
    GroupsHoldOnlyCommitted,
    /// V12: such a node is never waited for, complete or primary.
    GroupsAreNeverReliedOn,
    /// V12: such a node never serves an older state than before, even after a restart.
    GroupReadsNeverGoBack,
    /// V14: no forwarded request is applied twice.
    AppliedAtMostOnce,
    /// The home heals while its groups are partitioned or down.
    HomeHealsWithoutGroups,
    /// A group stays in its Service while it cannot reach the home.
    PartitionedGroupServes,
    /// In a settled group, exactly one member replicates from the home.
    OneMemberPulls,
    /// The state machine applies every committed entry and snapshot without an error.
    EntriesApply,
    /// A watcher sees every event exactly once and in order.
    WatchDelivery,
    /// ZEO: every acknowledged commit is in the history, and on every node that has applied it.
    CommitsAreKept,
    /// ZEO: a client's cache never holds a revision as current after it was replaced.
    CachesAreCurrent,
    /// ZEO: transfers keep the total of all accounts, and no increment of a counter is lost.
    SumsHold,
    /// ZEO: no oid is handed out twice, even after a data loss.
    OidsAreUnique,
    /// ZEO: every object that is reachable from the root can be loaded, with its blob.
    ReferencesResolve,
    /// Every plan and every `Ready` condition has a reason.
    ReasonIsGiven,
    /// The `Retain` deletion policy keeps the PVCs of a deleted cluster.
    VolumesAreRetained,
    /// The cluster heals after the faults end, and a deleted cluster is released.
    Liveness,
    /// All nodes reach the same state after writes stop.
    Convergence,
}

/// A failed run.
#[derive(Clone, PartialEq, Eq)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The violated invariant, or `None` if the code under test or the simulator panicked.
    pub invariant: Option<Invariant>,
    /// What went wrong.
    pub message: String,
    /// The tail of the event log and the final state of the world.
    pub context: String,
}

impl Failure {
    /// Aborts the run without invoking the panic hook.
    pub(crate) fn raise(self) -> ! {
        resume_unwind(Box::new(self))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: ", self.seed)?;
        match self.invariant {
            Some(invariant) => write!(f, "{invariant:?} violated")?,
            None => write!(f, "panic")?,
        }
        write!(f, ": {}\n{}", self.message, self.context)
    }
}

/// The same as `Display`, so that a test that returns a failure prints a readable log.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

/// Calls `simulate`, and converts a violation or a panic into a [`Failure`].
pub(crate) fn catch<T>(seed: u64, simulate: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(simulate)).map_err(|payload| {
        let payload = match payload.downcast::<Failure>() {
            Ok(failure) => return *failure,
            Err(payload) => payload,
        };
        let message = payload.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| payload.downcast_ref::<&str>().copied());
        Failure {
            seed,
            invariant: None,
            message: message.unwrap_or("no message").to_owned(),
            context: String::new(),
        }
    })
}
