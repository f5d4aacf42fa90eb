//! The controller's writes to the Kubernetes API. The actor records views itself and runs
//! everything else in background tasks, so that slow calls never delay its reaction to a node's
//! report.

pub mod actions;
pub mod adopt;
mod authority;
pub mod backup;
mod discard;
pub mod endpoints;
pub mod feed;
pub mod finalizers;
pub mod groups;
mod inherit;
pub mod objects;
pub mod pki;
pub(super) mod pods;
pub mod policies;
pub mod routes;
pub mod services;
pub mod status;
pub mod storage;
pub mod user_objects;
pub mod users;
pub mod view;

#[cfg(test)]
mod tests;

use standby_operator_core::reconciler::RecordError;
use standby_operator_core::resources::pki::PkiError;
use standby_operator_core::spec::references::Kind;

use crate::k8s::call::ApiError;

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
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A foreign pod or PVC has the name that a node needs.
    #[error(
        "cannot create {node}: a {kind} named {node} exists that does not belong to this cluster, and the operator \
leaves it alone. If it is a PVC of this cluster, label it standby.dev/cluster={cluster}. Otherwise \
rename the cluster, or delete that {kind} if neither it nor its data is needed"
    )]
    NameTaken {
        /// The kind of the foreign object.
        kind: String,
        /// The node's name.
        node: String,
        /// The cluster's name.
        cluster: String,
    },
    /// Foreign objects have names that the cluster needs. Each is given as its kind and name.
    #[error(
        "cannot create {}: each name is taken by an object that does not belong to this cluster, and the operator \
leaves it alone. Delete that object if it is unused, or rename the cluster or group",
        .0.join(", ")
    )]
    Foreign(Vec<String>),
    /// Endpoints would send the clients of a foreign Service to this cluster.
    #[error(
        "Service {0} does not belong to this cluster, so the operator publishes no endpoints for it"
    )]
    ForeignService(String),
    /// A foreign Secret has the name of a CA.
    #[error(
        "Secret {secret} does not belong to this cluster, and the operator leaves it alone. If it is a CA that is to \
sign this cluster's certificates, annotate it with {annotation}=true. Otherwise rename the cluster",
        annotation = standby_api::names::ANNOTATION_USE_CA
    )]
    ForeignCa {
        /// Its name.
        secret: String,
    },
    /// The administrator has asked to replace a CA that another tool manages.
    #[error(
        "the CA in Secret {secret} is not replaced, because the operator did not create it. Withdraw the request, and \
replace it with the tool that did"
    )]
    CannotRotate {
        /// Its name.
        secret: String,
    },
    /// The API server refuses the successor of a working pod.
    #[error("pod {node} is kept, because the API server refuses its replacement: {why}")]
    PodRefused {
        /// The node's name.
        node: String,
        /// The API server's message.
        why: String,
    },
    /// The successor of a working pod would not start.
    #[error("pod {node} is kept: {why}")]
    PodCannotStart {
        /// The node's name.
        node: String,
        /// What the successor lacks.
        why: String,
    },
    /// A pod would serve everyone.
    #[error(
        "cannot create Pod {node}: its clients need no credentials, and NetworkPolicy {policy} does not restrict them"
    )]
    Unprotected {
        /// The node's name.
        node: String,
        /// The policy's name.
        policy: String,
    },
    /// The successor of a working volume could not be provisioned.
    #[error("PVC {node} is kept, because it could not be replaced: {why}")]
    NoVolume {
        /// The node's name.
        node: String,
        /// What is missing, and how to provide it.
        why: String,
    },
    /// A Secret or `ConfigMap` that the spec names is missing or incomplete.
    #[error("{field}: {kind:?} {name} {problem}, so new pods cannot start")]
    UserObject {
        /// The field that names it.
        field: &'static str,
        /// Its kind.
        kind: Kind,
        /// Its name.
        name: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The PVC of a store belongs to a node.
    #[error(
        "store.volume.claimName: PVC {claim} is the data volume of a node, which the operator may delete; backups \
need a PVC of their own"
    )]
    NodeVolume {
        /// Its name.
        claim: String,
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
}

impl StepError {
    /// Whether the operator lacks a permission.
    fn is_forbidden(&self) -> bool {
        matches!(self, Self::Api(error) if error.is_forbidden())
    }
}
