//! Prepares compare-and-swap writes of the view object, and interprets what the API server returns.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::{ConsentKind, DataLoss, SpecError, StandbyView};
use standby_core::{View, ViewChange, ViewError};

use crate::model::{Precondition, Recorded, check_record};
use crate::resources::inherited;
use crate::resources::view::{self, merge_losses, set_losses};
use crate::spec::sites::Closure;
use crate::spec::validate::ValidatedCluster;

/// The schema's maximum length for the description of a data loss.
const LOSS_DESCRIPTION_CHARS_MAX: usize = 1_000;

/// Why a view object cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The recorded view is invalid.
    #[error("StandbyView {name}: {source}")]
    InvalidView {
        /// The object's name.
        name: String,
        /// The parse error.
        source: SpecError,
    },
    /// The view's data-loss annotation is invalid.
    #[error("StandbyView {name}: annotation standby.dev/data-loss: {source}")]
    InvalidLosses {
        /// The object's name.
        name: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A different view was recorded in the meantime, so the plan is stale.
    #[error("the recorded view has changed")]
    Superseded,
    /// The planned view breaks a rule. This is a planner bug, caught before the write.
    #[error("refused to record a view: {0}")]
    Rule(#[from] ViewError),
}

/// A write of the view object.
#[derive(Clone, Debug)]
pub enum ViewWrite {
    /// Create the object. This fails if it exists.
    Create(Box<StandbyView>),
    /// Replace the object. This fails if its `resourceVersion` has changed.
    Replace(Box<StandbyView>),
}

impl ViewWrite {
    /// Records at least this format level together with the view.
    pub(super) fn raise_level(&mut self, level: u32) {
        let (Self::Create(object) | Self::Replace(object)) = self;
        view::raise_level(object, level);
    }
}

/// What is known about the view object from live reads and from our own writes.
#[derive(Clone, Debug, Default)]
pub struct ViewRecord {
    /// The object as last read or written. Writing against its `resourceVersion` saves a read on the failover
    /// path, and is safe because the API server rejects the write if the object has changed.
    object: Option<StandbyView>,
    losses: Vec<DataLoss>,
    level: u32,
    closure: Option<Closure>,
    /// A view is known to have been recorded for this resource.
    pub(super) is_own: bool,
}

impl ViewRecord {
    /// All approved data losses that the view object has listed.
    #[must_use]
    pub fn losses(&self) -> &[DataLoss] {
        &self.losses
    }

    /// The highest format level that the view object has had.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The closing view, if the object held one when it was last read or written.
    #[must_use]
    pub fn closure(&self) -> Option<&Closure> {
        self.closure.as_ref()
    }

    /// Removes the stored object. It is valid for at most one write.
    pub fn take_object(&mut self) -> Option<StandbyView> {
        self.object.take()
    }

    /// Stores the result of a live read and returns what it says is recorded.
    pub fn on_read(
        &mut self,
        object: Option<StandbyView>,
        wall: Timestamp,
    ) -> Result<Recorded, RecordError> {
        self.object = None;
        let Some(object) = object else {
            self.closure = None;
            return Ok(Recorded::Absent);
        };
        self.on_written(object, wall).map(Recorded::View)
    }

    /// Stores the response to a write and returns the view as stored. It can differ from the planned view,
    /// because the API server drops fields that its CRD does not know.
    pub fn on_written(
        &mut self,
        object: StandbyView,
        wall: Timestamp,
    ) -> Result<View, RecordError> {
        let view = parse(&object)?;
        self.collect_annotations(&object, wall)?;
        self.closure = view::closure(&object, &view);
        self.object = Some(object);
        Ok(view)
    }

    fn collect_annotations(
        &mut self,
        object: &StandbyView,
        wall: Timestamp,
    ) -> Result<(), RecordError> {
        self.level = self.level.max(view::level(object));
        let annotated = view::losses(object).map_err(|source| RecordError::InvalidLosses {
            name: name(object),
            source,
        })?;
        self.losses = merge_losses(&annotated, &self.losses);
        self.losses = merge_losses(&self.losses, manual_loss(object, wall).as_slice());
        Ok(())
    }
}

/// Builds the write that records `next` on top of `current`. The losses in `known`, and any new one, go into
/// the view's annotation.
///
/// # Errors
/// [`RecordError::Superseded`] if `current` does not satisfy the plan's precondition.
///
/// # Panics
/// If `next` is not a valid successor of `current` although it passed the planner's own check.
pub fn prepare_write(
    cluster: &ValidatedCluster,
    current: Option<StandbyView>,
    next: &View,
    precondition: &Precondition,
    known: &[DataLoss],
) -> Result<(ViewWrite, ViewChange), RecordError> {
    let recorded = current.as_ref().map(parse).transpose()?;
    if !precondition.holds(recorded.as_ref()) {
        return Err(RecordError::Superseded);
    }
    let change = check_record(precondition, next)?;
    if let (Precondition::View(_), Some(recorded)) = (precondition, &recorded) {
        // Check against the stored view, not the planner's copy, because a violation would lose
        // acknowledged writes.
        let checked = recorded.check_successor(next);
        assert!(
            checked.is_ok(),
            "about to record a view that breaks a rule: {checked:?}"
        );
    }
    let mut new_losses: Vec<DataLoss> = precondition.loss().cloned().into_iter().collect();
    let mut desired = view::view(cluster, next, precondition.approval(next));
    match precondition {
        Precondition::Closing { closure, .. } => view::set_closure(&mut desired, closure),
        Precondition::Site(promotion) => new_losses.extend(promotion.inherited.clone()),
        _ => {}
    }
    set_losses(&mut desired, &merge_losses(known, &new_losses));
    let write = if let Some(current) = current {
        ViewWrite::Replace(Box::new(update(current, desired)))
    } else {
        inherited::add(cluster, &mut desired.metadata);
        ViewWrite::Create(Box::new(desired))
    };
    Ok((write, change))
}

/// Merges `desired` into `current`. Keeping the `resourceVersion` makes the write a compare-and-swap.
/// The owners stay too: changing them needs further permissions, on which no failover may depend.
fn update(mut current: StandbyView, desired: StandbyView) -> StandbyView {
    current.spec = desired.spec;
    let metadata = &mut current.metadata;
    for (key, value) in desired.metadata.annotations.into_iter().flatten() {
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.insert(key, value);
    }
    let finalizers = metadata.finalizers.get_or_insert_default();
    for finalizer in desired.metadata.finalizers.into_iter().flatten() {
        if !finalizers.contains(&finalizer) {
            finalizers.push(finalizer);
        }
    }
    current
}

fn name(object: &StandbyView) -> String {
    object.metadata.name.clone().unwrap_or_default()
}

fn parse(object: &StandbyView) -> Result<View, RecordError> {
    View::try_from(&object.spec).map_err(|source| RecordError::InvalidView {
        name: name(object),
        source,
    })
}

/// The loss in the view's own `consent` field. An administrator who edits the view directly does not update
/// the annotation.
fn manual_loss(object: &StandbyView, wall: Timestamp) -> Option<DataLoss> {
    let spec = &object.spec;
    let approval = spec.consent.as_ref()?;
    let primary = spec.primary.split('/').next().unwrap_or_default();
    (approval.kind == ConsentKind::AcceptDataLoss).then(|| DataLoss {
        epoch: approval.epoch,
        node: primary.to_owned(),
        from: 0,
        loses_up_to: None,
        by: approval.by.clone(),
        why: format!("{}; may lose {}", approval.why, approval.may_lose)
            .chars()
            .take(LOSS_DESCRIPTION_CHARS_MAX)
            .collect(),
        time: Time(wall),
    })
}
