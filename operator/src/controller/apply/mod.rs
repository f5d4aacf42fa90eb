//! Reconcile = dereference → validate → plan → apply → status, one file a step. The hot path of a
//! failover (views, orders to nodes, the read-write address) runs in the actor itself; everything
//! slower runs beside it, so that no report ever waits for it.

pub mod actions;
pub mod endpoints;
pub mod finalizers;
pub mod pki;
pub mod status;
pub mod view;

#[cfg(test)]
mod tests;

use crate::k8s::call::ApiError;
use standby_operator_core::build::pki::PkiError;

/// A step that failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The API.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// Certificates.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The recorded view cannot be read.
    #[error("StandbyView {name}: {source}")]
    View {
        /// Its name.
        name: String,
        /// Why not.
        source: standby_api::SpecError,
    },
    /// What stands beside the recorded view of past losses cannot be read.
    #[error("StandbyView {name}: annotation standby.dev/data-loss: {source}")]
    Losses {
        /// Its name.
        name: String,
        /// Why not.
        source: serde_json::Error,
    },
    /// Somebody else's pod or claim has the name that a node's must have.
    #[error(
        "{node} cannot be made: there is a {kind} {node} that is not of this cluster. It is left as it is. \
         Delete it if nobody needs it, or give the cluster another name; if it is the claim of a volume of \
         this cluster, label it standby.dev/cluster={cluster}"
    )]
    NameTaken {
        /// What has the name.
        kind: String,
        /// The node.
        node: String,
        /// The cluster.
        cluster: String,
    },
    /// A Secret of an earlier cluster with the same name is still there.
    #[error(
        "Secret {secret} belongs to an earlier cluster of this name, and Kubernetes has not removed it yet; \
         delete it if it stays"
    )]
    LeftOver {
        /// Its name.
        secret: String,
    },
    /// Something else was recorded meanwhile: plan anew.
    #[error("the recorded view changed meanwhile")]
    Superseded,
    /// A view that no rule allows: a defect of the planner, caught before it was written.
    #[error("refused to record a view: {0}")]
    Rule(#[from] standby_core::ViewError),
}
