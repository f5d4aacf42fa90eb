//! The timeline of a failover or switchover.

use standby_api::reasons::Fault;
use standby_core::{Epoch, Micros};

/// One failover or switchover, with the time of each step.
#[derive(Clone, Debug, PartialEq)]
pub struct Failover {
    /// The last epoch of the old primary.
    pub from: Epoch,
    /// The cause.
    pub reason: Fault,
    /// A human-readable description of the cause.
    pub why: String,
    /// The old primary.
    pub old: String,
    /// The promoted node.
    pub new: String,
    /// When the first sign of trouble was observed.
    pub noticed: Micros,
    /// When the old primary was declared failed.
    pub detected: Micros,
    /// How long writes had been impossible at `detected`. That may have begun before this operator
    /// led, or even ran.
    pub outage_before: Micros,
    /// When the new view was recorded.
    pub recorded: Option<Micros>,
    /// When the promoted node first reported itself as primary.
    pub promoted: Option<Micros>,
    /// When the read-write endpoint was published.
    pub published: Option<Micros>,
    /// When writes resumed: the new primary was serving in a view that can acknowledge.
    pub synchronous: Option<Micros>,
}

impl Failover {
    /// The time without a writable primary, once writes have resumed.
    #[must_use]
    pub fn unavailable(&self) -> Option<Micros> {
        let since_detection = self.synchronous?.since(self.detected);
        Some(self.outage_before.plus(since_detection))
    }
}
