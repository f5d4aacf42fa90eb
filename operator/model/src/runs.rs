//! The bounds to explore: [`QUICK`] by default, [`FULL`] and [`FULL_REDUCED`] with `--full`.
//!
//! Bounds limit the number of epochs, writes and rare faults. Restarts, message loss, delay and
//! duplication, pending standbys, and the number and staleness of operators are never bounded.

use crate::mutant::Fault;
use crate::state::Left;
use crate::steps::Bounds;

const NOTHING: Left = Left {
    writes: 0,
    losses: 0,
    restores: 0,
    alone: 0,
    put_back: 0,
    step_downs: 0,
    shortenings: 0,
};

const SMALL: Bounds = Bounds {
    name: "",
    nodes: 3,
    epochs: 3,
    left: NOTHING,
    paired: false,
    reads: false,
    blind: false,
};

/// A failover, starting without a view: four epochs and one write.
pub const FAILOVER: Bounds = Bounds {
    name: "failover",
    epochs: 4,
    left: Left {
        writes: 1,
        ..NOTHING
    },
    ..SMALL
};

/// A lost volume and a lost or restored view object, within three epochs.
pub const FAULTS: Bounds = Bounds {
    name: "faults",
    left: Left {
        writes: 1,
        losses: 1,
        restores: 1,
        ..NOTHING
    },
    ..SMALL
};

/// Two failovers, starting from a primary and standby in epoch 2.
pub const AGAIN: Bounds = Bounds {
    name: "again",
    epochs: 4,
    left: Left {
        writes: 1,
        losses: 1,
        ..NOTHING
    },
    paired: true,
    ..SMALL
};

/// The primary's volume is rolled back while it is down, around a failover.
pub const PUT_BACK: Bounds = Bounds {
    name: "put back",
    epochs: 4,
    left: Left {
        writes: 1,
        alone: 1,
        put_back: 1,
        ..NOTHING
    },
    paired: true,
    ..SMALL
};

/// Leases and reads around a failover (V5).
pub const READS: Bounds = Bounds {
    name: "reads",
    epochs: 4,
    left: Left {
        writes: 1,
        ..NOTHING
    },
    paired: true,
    reads: true,
    ..SMALL
};

/// Leases around two failovers: an old primary may hold a lease from two epochs ago.
pub const OLD_LEASES: Bounds = Bounds {
    name: "old leases",
    epochs: 6,
    left: NOTHING,
    ..READS
};

/// Leases while the synchronous node is replaced and its replacement is promoted.
pub const MORE_LEASES: Bounds = Bounds {
    name: "more leases",
    epochs: 5,
    left: NOTHING,
    ..READS
};

/// A switchover, with leases and reads (V8).
pub const SWITCHOVER: Bounds = Bounds {
    name: "switchover",
    left: Left {
        step_downs: 1,
        ..READS.left
    },
    ..READS
};

/// Any one log loses a durable tail of any length, around a failover (V11).
pub const SHORTENED: Bounds = Bounds {
    name: "shortened",
    left: Left {
        writes: 1,
        shortenings: 1,
        ..NOTHING
    },
    ..AGAIN
};

/// The default runs. Together they take under two minutes.
pub const QUICK: [Bounds; 7] = [
    FAILOVER, FAULTS, AGAIN, PUT_BACK, READS, SWITCHOVER, SHORTENED,
];

/// [`FAILOVER`] with two writes.
pub const FULL_FAILOVER: Bounds = Bounds {
    name: "full failover",
    left: Left {
        writes: 2,
        ..NOTHING
    },
    ..FAILOVER
};

/// [`FAULTS`] with two writes and a primary that goes alone.
pub const FULL_FAULTS: Bounds = Bounds {
    name: "full faults",
    left: Left {
        writes: 2,
        losses: 1,
        restores: 1,
        alone: 1,
        ..NOTHING
    },
    ..SMALL
};

/// Epochs 2 to 4 with two writes, a lost volume and a primary that goes alone.
pub const FULL_LOSS: Bounds = Bounds {
    name: "full loss",
    left: Left {
        writes: 2,
        losses: 1,
        alone: 1,
        ..NOTHING
    },
    ..AGAIN
};

/// Epochs 2 to 4 with two writes and a lost or restored view object.
pub const FULL_RESTORE: Bounds = Bounds {
    name: "full restore",
    left: Left {
        writes: 2,
        restores: 1,
        ..NOTHING
    },
    ..AGAIN
};

/// Epochs 2 to 4 with two writes, a lost volume and a lost or restored view object.
pub const FULL_BOTH: Bounds = Bounds {
    name: "full both",
    left: Left {
        writes: 2,
        losses: 1,
        restores: 1,
        ..NOTHING
    },
    ..AGAIN
};

/// Leases and reads around two changes of primary.
pub const FULL_READS: Bounds = Bounds {
    name: "full reads",
    epochs: 5,
    ..READS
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
pub const FULL: [Bounds; 5] = [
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
pub fn teeth() -> Vec<(Fault, Bounds)> {
    Fault::ALL
        .into_iter()
        .map(|fault| (fault, bounds_for(fault)))
        .collect()
}

fn bounds_for(fault: Fault) -> Bounds {
    match fault {
        Fault::StartAfresh
        | Fault::ContinueAboveRecorded
        | Fault::ContinueWithoutAsking
        | Fault::NameReused => FAULTS,
        Fault::TrustCachedView => AGAIN,
        Fault::LeadUnseenView => PUT_BACK,
        Fault::ReadAfterStepDown | Fault::HandOverUndrained => SWITCHOVER,
        Fault::ShortenedTakenOnTrust
        | Fault::ReportedTakenOnTrust
        | Fault::ShorterLogPromoted
        | Fault::RunIgnored => SHORTENED,
        Fault::AcknowledgementGrantsNothing => OLD_LEASES,
        Fault::LeaseBySynchronousOnly => MORE_LEASES,
        Fault::ServeBeforeLeaseExpiry
        | Fault::RestartForgetsGrants
        | Fault::StopProofClearsAllGrants
        | Fault::PromotedOnSuspicion
        | Fault::GrantWhileStoring
        | Fault::GrantOfLowerEpoch
        | Fault::ReadWithoutLease => READS,
        _ => FAILOVER,
    }
}
