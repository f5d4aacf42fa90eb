//! Interrupts the real operator at each of its API writes, and requires that the cluster ends up as
//! if nothing had happened.
//!
//! A *run* performs one [operation](operations) on one cluster. It has its own namespace, operator
//! process and simulated nodes, and shares a real API server with the other runs. The operator
//! reaches that server through a [proxy]. The first run of each operation is undisturbed, and yields
//! the list of writes and the expected [end state](end_state). Each further run has one fault at
//! one of those writes.

pub mod interruptions_all;
pub mod interruptions_planted_bugs;
pub mod interruptions_sample;

mod end_state;
mod kubelet;
mod operations;
mod operator;
mod proxy;
mod run;
mod suite;
mod trust;
