//! Deterministic simulation of the whole system on one thread. The same seed always gives the same
//! run.
//!
//! Nodes run the real replication core and etcd state machine. Two operators run the real planner
//! and leader election. The API server, kubelets, hosts, network, disks, clocks and clients are
//! simulated.
//!
//! A run consists of several storms of random faults. Every [`Invariant`] is checked throughout,
//! and after each storm the cluster must heal. A [`Script`] replaces the operators and the random
//! faults by a fixed sequence of steps. This crate is only for testing; see `docs/simulation.md`.

#![forbid(unsafe_code)]
#![allow(
    clippy::missing_panics_doc,
    reason = "a simulation tells of a broken rule by a panic, wherever it is found"
)]

mod scenarios;
pub mod api;
pub mod clients;
pub mod disk;
pub mod faults;
pub mod history;
pub mod invariants;
pub mod kube;
mod mutant;
pub mod net;
pub mod operator;
mod admin;
pub mod profile;
pub mod queue;
pub mod report;
pub mod rng;
mod run;
pub mod time;
pub mod watchers;
pub mod world;

pub use scenarios::Act;
pub use mutant::{AnyMutant, OperatorMutant};
pub use report::Report;
pub use run::{Run, catches, run, run_many};
