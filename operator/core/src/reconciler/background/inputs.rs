//! What the lanes learn from the driver: its cached objects, and how each write ended.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use standby_core::Micros;

use crate::model::Event;
use crate::reconciler::endpoint::CachedSlices;
use crate::reconciler::round::Round;
use crate::resources::endpoint_slice::Family;
use crate::spec::validate::ValidatedCluster;
use crate::tracker::{Impact, Refusals, Writer};

/// What the driver knows of a cluster's objects. Without permission to list Services, it has none.
pub trait CachedObjects {
    /// Whether a Service is as `wanted`, or `None` if it is missing.
    fn service_matches(&self, wanted: &Service) -> Option<bool>;
    /// Whether the Service `name` exists and belongs to any cluster.
    fn has_service(&self, name: &str) -> bool;
    /// The replica groups that have a Service.
    fn groups_with_service(&self) -> Vec<String>;
    /// Whether the relay's `DaemonSet` exists.
    fn has_relay(&self) -> bool;
    /// Whether the last apply of the cluster's own Services succeeded.
    fn are_main_objects_applied(&self) -> bool;
    /// The read-write slices.
    fn slices(&self) -> CachedSlices;
}

/// Everything that a lane's next batch may depend on.
pub(super) struct Inputs<'a> {
    pub cluster: &'a Arc<ValidatedCluster>,
    pub round: &'a Round,
    pub cached: &'a dyn CachedObjects,
    pub families: Vec<Family>,
    /// Objects may be built from the spec.
    pub may_apply: bool,
    pub reapply_interval: Micros,
    pub now: Micros,
}

/// How a write ended.
pub type WriteResult = Result<(), WriteError>;

/// Why a write failed.
#[derive(Clone, Debug)]
pub enum WriteError {
    /// A retry may succeed.
    Transient,
    /// It needs manual intervention.
    Refused(Event),
}

/// Records the results of `writer` for the status, and returns the Events of the refused ones. After
/// a transient failure, the earlier outcome stands.
pub(super) fn record<'a>(
    refusals: &mut Refusals,
    writer: Writer,
    results: impl IntoIterator<Item = &'a WriteResult>,
    now: Micros,
) -> Vec<Event> {
    let mut events = Vec::new();
    let mut succeeded = true;
    for result in results {
        succeeded &= result.is_ok();
        if let Err(WriteError::Refused(event)) = result {
            events.push(event.clone());
        }
    }
    if let Some(first) = events.first() {
        refusals.refused(writer, Impact::Indirect, first.message.clone(), now);
    } else if succeeded {
        refusals.clear(writer);
    }
    events
}
