//! The inputs and effects that a driver exchanges with the reconciler.

use std::sync::Arc;

use standby_api::StandbyView;
use standby_api::reasons::Fault;
use standby_core::detect::Thresholds;
use standby_core::{Micros, View, ViewChange};

use super::api_call::{ApiFailure, Urgency};
use super::endpoint::{CachedSlices, EndpointWrite};
use super::node_commands::NodeCommands;
use super::record::ViewWrite;
use super::round::Round;
use super::view_freshness::ViewHints;
use crate::model::{Event, Observation, PlannedAction, Stream};
use crate::resources::endpoint_slice::Family;
use crate::tracker::Failover;

/// What a driver reports to the reconciler.
#[derive(Debug)]
pub enum Input {
    /// Starts a pass.
    Start(ViewHints),
    /// Takes the place of [`Input::Start`] if the driver failed to prepare the pass.
    StartFailed(String),
    /// The result of [`Effect::ReadView`].
    ViewRead {
        /// The live object, if it exists.
        result: Result<Option<Box<StandbyView>>, ApiFailure>,
        /// The highest view that this replica had seen recorded before the read was sent.
        watermark: Option<View>,
    },
    /// The result of [`Effect::Observe`].
    Observed(Box<Observation>, CachedSlices),
    /// The result of [`Effect::WriteView`]: the object as stored.
    ViewWritten(Result<Box<StandbyView>, ApiFailure>),
    /// Completes [`Effect::ScheduleBackground`].
    BackgroundScheduled {
        /// Time until work that the driver itself deferred becomes due.
        deferred: Option<Micros>,
    },
    /// The result of [`Effect::PublishEndpoint`]: the slice's family and new `resourceVersion`. Delivered
    /// between passes.
    EndpointWritten(Family, Result<Option<String>, ApiFailure>),
}

/// What the reconciler asks a driver to do.
#[derive(Clone, Debug)]
pub enum Effect {
    /// A plan was made. This only informs the driver.
    Planned(Arc<Round>),
    /// Update the commands of every node's stream.
    CommandNodes(Box<NodeCommands>),
    /// Write a read-write slice concurrently with the pass, then report [`Input::EndpointWritten`].
    PublishEndpoint(EndpointWrite),
    /// Emit a Kubernetes Event.
    Emit(Event),
    /// Update logs and metrics.
    Report(Report),
    /// Start another pass as soon as this one ends.
    Wake,

    /// Read the view object live, then report [`Input::ViewRead`].
    ReadView(Urgency),
    /// Observe the caches and streams, then report [`Input::Observed`].
    Observe,
    /// Write the view object with [`Urgency::Failover`], then report [`Input::ViewWritten`].
    WriteView(ViewWrite),
    /// Start a batch of background work if there is any and [`try_start`](super::BackgroundWork::try_start)
    /// allows it, then report [`Input::BackgroundScheduled`].
    ScheduleBackground {
        /// The last round of the pass.
        round: Arc<Round>,
        /// The plan's background actions that should run now.
        actions: Vec<PlannedAction>,
    },
    /// The pass has ended.
    Requeue(Requeue),
}

/// Something to log or count.
#[derive(Clone, Debug)]
pub enum Report {
    /// A view write succeeded.
    ViewRecorded {
        /// The view as stored.
        view: View,
        /// The kind of change.
        change: ViewChange,
        /// The planner's reason.
        why: String,
    },
    /// A view that this operator wrote is known to be recorded, even if the write's response was lost.
    /// Reported once per view.
    ViewConfirmed,
    /// The confirmed view completes a failover or switchover.
    PrimaryChanged(Option<Fault>),
    /// A different view was recorded than the plan assumed.
    PlanSuperseded,
    /// Another client wrote or deleted the read-write slice.
    EndpointOverwritten,
    /// Writes have resumed after a failover or switchover.
    FailoverCompleted(Failover),
    /// A step failed and will be retried.
    StepFailed(Step, String),
}

/// A step of a pass that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reading what is needed before planning.
    Prepare,
    /// Recording a view.
    Record,
    /// Publishing the endpoint.
    Publish,
}

impl Step {
    /// The value of the `step` metric label and log field.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Prepare => "dereference",
            Self::Record => "record",
            Self::Publish => "announce",
        }
    }
}

/// When to start the next pass if nothing wakes the driver earlier.
#[derive(Clone, Debug, PartialEq)]
pub struct Requeue {
    /// Time until the next pass.
    pub after: Micros,
    /// The nodes whose streams the last plan assumed to be alive. Losing one starts a pass at once.
    pub alive: Vec<String>,
    /// The thresholds at which a stream counts as lost.
    pub thresholds: Thresholds,
}

impl Requeue {
    /// Waits for `after`, regardless of the streams.
    #[must_use]
    pub fn after(after: Micros) -> Self {
        Self {
            after,
            alive: Vec::new(),
            thresholds: Thresholds::default(),
        }
    }

    /// Waits for `after`, or until a stream is lost that is alive in `observation`.
    pub(super) fn watching(observation: &Observation, after: Micros) -> Self {
        let nodes = observation.all_nodes();
        let alive = nodes.filter(|(_, facts)| facts.stream == Stream::Alive);
        Self {
            after,
            alive: alive.map(|(name, _)| name.clone()).collect(),
            thresholds: observation.cluster.thresholds,
        }
    }

    /// How long to sleep before calling this again, or `None` if the next pass is due.
    ///
    /// `deadline` is when [`Self::after`] elapses, and `lost_at` yields [`lost_at`](super::NodeLink::lost_at) for
    /// each stream in [`Self::alive`]. Heartbeats only postpone those times, so they never cost a pass.
    pub fn sleep_time(
        deadline: Micros,
        lost_at: impl IntoIterator<Item = Option<Micros>>,
        now: Micros,
    ) -> Option<Micros> {
        let mut next = deadline;
        for lost_at in lost_at {
            next = next.min(lost_at?.plus(Micros::from_millis(1)));
        }
        (now < deadline).then(|| Micros::from_millis(next.since(now).as_millis().max(1)))
    }
}
