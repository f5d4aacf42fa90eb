//! The operator's decision logic: pure functions from an observation to a plan and its reasons.
//!
//! The modules are layers. Each imports only those listed before it, which `tests/layers.rs` checks:
//!
//! - [`limits`], [`election`]: thresholds, and leader election among operator replicas;
//! - [`spec`]: the validated spec, the failover policy and user requests;
//! - [`resources`]: the Kubernetes objects of a cluster;
//! - [`model`]: the planner's inputs and outputs as plain data;
//! - [`observe`]: derives those inputs from pods, PVCs and hosts;
//! - [`health`]: health evaluation of the primary, the standby and the read replicas;
//! - [`tracker`]: in-memory state carried from one reconcile to the next;
//! - `rules`: queries such as "which nodes can be promoted" and "which pod is replaced next";
//! - `assess`: derives the cluster's phase from those rules;
//! - [`plan`]: turns the phase into actions and Events;
//! - [`status`]: builds the `StandbyCluster` status;
//! - [`backup`]: supervises the pods that archive, verify and restore;
//! - [`reconciler`]: the reconcile loop that the operator and the simulator both drive.
//!
//! This crate does no I/O, reads no clock and draws no random numbers. The caller passes in the
//! time from the operator's monotonic clock.

#![forbid(unsafe_code)]

mod assess;
pub mod backup;
pub mod election;
pub mod health;
pub mod limits;
pub mod model;
pub mod observe;
pub mod plan;
pub mod reconciler;
pub mod resources;
mod rules;
pub mod spec;
pub mod status;
pub mod tracker;
