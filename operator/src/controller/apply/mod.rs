//! The controller's writes to the Kubernetes API. The actor records views itself and runs
//! everything else in background tasks, so that slow calls never delay its reaction to a node's
//! report.

pub mod actions;
pub mod endpoints;
pub mod finalizers;
pub mod pki;
pub mod status;
pub mod view;

#[cfg(test)]
mod tests;

use crate::k8s::call::ApiError;
use standby_operator_core::resources::pki::PkiError;

/// A failed reconcile step.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A Kubernetes API call failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// Issuing or parsing a certificate failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The recorded view is invalid.
    #[error("StandbyView {name}: {source}")]
    View {
        /// The object's name.
        name: String,
        /// The parse error.
        source: standby_api::SpecError,
    },
    /// The view's data-loss annotation is invalid.
    #[error("StandbyView {name}: annotation standby.dev/data-loss: {source}")]
    Losses {
        /// The object's name.
        name: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A foreign pod or PVC has the name that a node needs.
    #[error(
        "cannot create {node}: a {kind} named {node} exists that does not belong to this cluster, and the operator \
leaves it alone. Delete it if it is unused, or rename the cluster. If it is a PVC of this cluster, \
label it standby.dev/cluster={cluster}"
    )]
    NameTaken {
        /// The kind of the foreign object.
        kind: String,
        /// The node's name.
        node: String,
        /// The cluster's name.
        cluster: String,
    },
    /// A Secret of an earlier cluster with the same name still exists.
    #[error(
        "Secret {secret} belongs to an earlier cluster with this name and has not been garbage-collected yet; \
delete it if it remains"
    )]
    LeftOver {
        /// The object's name.
        secret: String,
    },
    /// A different view was recorded in the meantime, so the plan is stale.
    #[error("the recorded view has changed")]
    Superseded,
    /// The planned view breaks a rule. This is a planner bug, caught before the write.
    #[error("refused to record a view: {0}")]
    Rule(#[from] standby_core::ViewError),
}
