//! The bounds to explore: [`QUICK`] by default, [`FULL`] and [`FULL_REDUCED`] with `--full`.
//!
//! Bounds limit the number of epochs, writes and rare faults. Restarts, message loss, delay and
//! duplication, pending standbys, and the number and staleness of operators are never bounded.

use crate::mutant::Mutant;
use crate::state::Budget;
use crate::steps::Bounds;

const NO_BUDGET: Budget = Budget {
    writes: 0,
    losses: 0,
    restores: 0,
    alone: 0,
    rollbacks: 0,
    step_downs: 0,
    tail_losses: 0,
};

const SMALL: Bounds = Bounds {
    name: "",
    nodes: 3,
    subscribers: 0,
    epochs: 3,
    budget: NO_BUDGET,
    standbys: 0,
    reads: false,
    acts_on_stale_view: false,
};

/// A failover, starting without a view: four epochs and one write.
pub const FAILOVER: Bounds = Bounds {
    name: "failover",
    epochs: 4,
    budget: Budget {
        writes: 1,
        ..NO_BUDGET
    },
    ..SMALL
};

/// A lost volume and a lost or restored view object, within three epochs.
pub const FAULTS: Bounds = Bounds {
    name: "faults",
    budget: Budget {
        writes: 1,
        losses: 1,
        restores: 1,
        ..NO_BUDGET
    },
    ..SMALL
};

/// Two failovers, starting from a primary and standby in epoch 2.
pub const REPEATED_FAILOVER: Bounds = Bounds {
    name: "again",
    epochs: 4,
    budget: Budget {
        writes: 1,
        losses: 1,
        ..NO_BUDGET
    },
    standbys: 1,
    ..SMALL
};

/// The primary's volume is rolled back while it is down, around a failover.
pub const ROLLBACK: Bounds = Bounds {
    // This name is a value of `--only` and appears in the JSON report, so it must not change.
    name: "put back",
    epochs: 4,
    budget: Budget {
        writes: 1,
        alone: 1,
        rollbacks: 1,
        ..NO_BUDGET
    },
    standbys: 1,
    ..SMALL
};

/// Leases and reads around a failover (V5).
pub const READS: Bounds = Bounds {
    name: "reads",
    epochs: 4,
    budget: Budget {
        writes: 1,
        ..NO_BUDGET
    },
    standbys: 1,
    reads: true,
    ..SMALL
};

/// Leases around two failovers: an old primary may hold a lease from two epochs ago.
pub const OLD_LEASES: Bounds = Bounds {
    name: "old leases",
    epochs: 6,
    budget: NO_BUDGET,
    ..READS
};

/// Leases while the synchronous node is replaced and its replacement is promoted.
pub const MORE_LEASES: Bounds = Bounds {
    name: "more leases",
    epochs: 5,
    budget: NO_BUDGET,
    ..READS
};

/// A switchover, with leases and reads (V8).
pub const SWITCHOVER: Bounds = Bounds {
    name: "switchover",
    budget: Budget {
        step_downs: 1,
        ..READS.budget
    },
    ..READS
};

/// Any one log loses a durable tail of any length, around a failover (V11).
pub const TAIL_LOSS: Bounds = Bounds {
    name: "shortened",
    budget: Budget {
        writes: 1,
        tail_losses: 1,
        ..NO_BUDGET
    },
    ..REPEATED_FAILOVER
};

/// A pair and two subscribers, which also feed each other, around a failover, a lost volume and a
/// lost or restored view object (V12).
pub const FEED: Bounds = Bounds {
    name: "feed",
    nodes: 2,
    subscribers: 2,
    epochs: 4,
    budget: Budget {
        writes: 1,
        losses: 1,
        restores: 1,
        ..NO_BUDGET
    },
    standbys: 1,
    ..SMALL
};

/// Four nodes with two standbys, around a failover and the loss of any two volumes.
pub const TWO_STANDBYS: Bounds = Bounds {
    name: "two standbys",
    nodes: 4,
    standbys: 2,
    budget: Budget {
        writes: 1,
        losses: 2,
        ..NO_BUDGET
    },
    ..SMALL
};

/// Leases and reads around a failover, where the standby that is not promoted still grants leases.
pub const TWO_STANDBY_READS: Bounds = Bounds {
    name: "two standby reads",
    standbys: 2,
    ..READS
};

/// Two standbys are promoted in a row, and the first of them never serves.
pub const TWO_PROMOTIONS: Bounds = Bounds {
    name: "two promotions",
    standbys: 2,
    ..MORE_LEASES
};

/// The default runs. Together they take under two minutes.
pub const QUICK: [Bounds; 10] = [
    FAILOVER,
    FAULTS,
    REPEATED_FAILOVER,
    ROLLBACK,
    READS,
    SWITCHOVER,
    TAIL_LOSS,
    FEED,
    TWO_STANDBYS,
    TWO_STANDBY_READS,
];

/// [`FAILOVER`] with two writes.
pub const FULL_FAILOVER: Bounds = Bounds {
    name: "full failover",
    budget: Budget {
        writes: 2,
        ..NO_BUDGET
    },
    ..FAILOVER
};

/// [`FAULTS`] with two writes and a primary that goes alone.
pub const FULL_FAULTS: Bounds = Bounds {
    name: "full faults",
    budget: Budget {
        writes: 2,
        losses: 1,
        restores: 1,
        alone: 1,
        ..NO_BUDGET
    },
    ..SMALL
};

/// Epochs 2 to 4 with two writes, a lost volume and a primary that goes alone.
pub const FULL_LOSS: Bounds = Bounds {
    name: "full loss",
    budget: Budget {
        writes: 2,
        losses: 1,
        alone: 1,
        ..NO_BUDGET
    },
    ..REPEATED_FAILOVER
};

/// Epochs 2 to 4 with two writes and a lost or restored view object.
pub const FULL_RESTORE: Bounds = Bounds {
    name: "full restore",
    budget: Budget {
        writes: 2,
        restores: 1,
        ..NO_BUDGET
    },
    ..REPEATED_FAILOVER
};

/// Epochs 2 to 4 with two writes, a lost volume and a lost or restored view object.
pub const FULL_BOTH: Bounds = Bounds {
    name: "full both",
    budget: Budget {
        writes: 2,
        losses: 1,
        restores: 1,
        ..NO_BUDGET
    },
    ..REPEATED_FAILOVER
};

/// Leases and reads around two changes of primary.
pub const FULL_READS: Bounds = Bounds {
    name: "full reads",
    epochs: 5,
    ..READS
};

/// [`FEED`] with five epochs, and no lost volume.
pub const FULL_FEED: Bounds = Bounds {
    name: "full feed",
    epochs: 5,
    budget: Budget {
        losses: 0,
        ..FEED.budget
    },
    ..FEED
};

/// [`FEED`] with one subscriber, which leaves room for a replacement of the lost volume.
pub const FULL_FEED_REPLACED: Bounds = Bounds {
    name: "full feed replaced",
    subscribers: 1,
    ..FEED
};

/// [`FULL_FAULTS`] with four epochs.
pub const FULL_ALL: Bounds = Bounds {
    name: "full all",
    epochs: 4,
    ..FULL_FAULTS
};

/// [`FULL_BOTH`] with five epochs, enough for two failovers.
pub const FULL_FIVE: Bounds = Bounds {
    name: "full five",
    epochs: 5,
    ..FULL_BOTH
};

/// The `--full` runs that need no state reductions, smallest first.
pub const FULL: [Bounds; 7] = [
    FULL_FEED_REPLACED,
    FULL_FEED,
    FULL_FAILOVER,
    FULL_READS,
    FULL_RESTORE,
    FULL_LOSS,
    FULL_FAULTS,
];

/// The `--full` runs that are too large without the reductions ([`crate::steps::Model::reduced`]).
pub const FULL_REDUCED: [Bounds; 3] = [FULL_BOTH, FULL_ALL, FULL_FIVE];

/// Each mutant, with the bounds within which it must be caught.
#[must_use]
pub fn mutants() -> Vec<(Mutant, Bounds)> {
    Mutant::ALL
        .into_iter()
        .map(|mutant| (mutant, bounds_for(mutant)))
        .collect()
}

fn bounds_for(mutant: Mutant) -> Bounds {
    match mutant {
        Mutant::LostViewStartsNewCluster
        | Mutant::RecoverAboveRecorded
        | Mutant::RecoverFromFirstReport
        | Mutant::NameReused => FAULTS,
        Mutant::TrustCachedView => REPEATED_FAILOVER,
        Mutant::LeadUnseenView => ROLLBACK,
        Mutant::ReadAfterStepDown | Mutant::SwitchoverUndrained => SWITCHOVER,
        Mutant::CompleteNodeUnchecked
        | Mutant::ReportedNodeUnchecked
        | Mutant::ShorterLogPromoted
        | Mutant::StatusIndexStale
        | Mutant::RunIgnored => TAIL_LOSS,
        Mutant::WaitNotInherited => OLD_LEASES,
        Mutant::WaitingPrimaryEndsWaits => TWO_PROMOTIONS,
        Mutant::LeaseBySynchronousOnly => MORE_LEASES,
        Mutant::ServeBeforeLeaseExpiry
        | Mutant::RestartForgetsGrants
        | Mutant::StopProofClearsAllGrants
        | Mutant::PromotedOnSuspicion
        | Mutant::GrantWhileStoring
        | Mutant::GrantOfLowerEpoch
        | Mutant::ReadWithoutLease => READS,
        Mutant::FeedIgnoresCommit
        | Mutant::FeedSendsAnyView
        | Mutant::SubscriberTruncates
        | Mutant::SubscriberAwaited
        | Mutant::SubscriberPromoted => FEED,
        _ => FAILOVER,
    }
}
