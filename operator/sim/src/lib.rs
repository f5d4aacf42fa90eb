//! Deterministic simulation of the whole system on one thread. The same seed always gives the same
//! run.
//!
//! Nodes run the real replication core, and the etcd state machine or the ZEO store, commit core and
//! garbage collector. Replica groups follow the real feed. Two operators run the real reconciler, planner and leader election. The API
//! server, kubelets, hosts, network, disks, clocks and clients are simulated.
//!
//! A run consists of several storms of random faults. Every [`Invariant`] is checked throughout,
//! and after each storm the cluster must heal. A [`Script`] replaces the operators and the random
//! faults by a fixed sequence of steps. This crate is only for testing; see `docs/dev/testing.md`.

#![forbid(unsafe_code)]

mod admin;
mod api;
mod disk;
mod failure;
mod faults;
mod history;
mod invariants;
mod kube;
mod managed;
mod mutant;
mod net;
mod operator;
mod profile;
mod queue;
mod report;
mod rng;
mod run;
mod scenarios;
mod script;
mod shared_host;
mod time;
mod workload;
mod world;

pub use failure::{Failure, Invariant};
pub use managed::{Layout, Managed};
pub use mutant::{AnyMutant, OperatorMutant, ZeoMutant};
pub use report::{Coverage, FaultKind, Report};
pub use run::{Interface, RunOptions, run};
pub use scenarios::Scenario;
pub use script::{Backup, Script};
pub use shared_host::{FailoverTimes, SharedHost};
