//! The Kubernetes objects of a cluster, as pure functions of a [`ValidatedCluster`]: one file a kind.
//!
//! Every object is whole: applied by server-side apply, it says everything the operator wants of it.
//! Nothing here talks to an API server, decides what should exist now, or reads a clock.

pub mod ca_rotation;
pub mod endpoint_slice;
pub mod limits;
pub mod meta;
pub mod network_policy;
pub mod pdb;
pub mod pki;
pub mod pod;
pub mod pvc;
pub mod secret;
pub mod service;
pub mod view;

pub use ca_rotation as rotation; // COMPAT
pub use pdb as pod_disruption_budget; // COMPAT
pub use pvc as volume_claim; // COMPAT
