//! An explicit-state model checker for the view protocol (V1 to V12).
//!
//! It models nodes, operators, the API server and clients. Messages may be lost, delayed or
//! duplicated, processes may restart at any step, volumes may be lost, and the view object may be
//! lost or restored from a backup.
//!
//! - [`state`], [`log`], [`views`]: the state of the whole system, in about 80 bytes.
//! - [`steps`], [`mutant`]: the transitions, and deliberate bugs in them.
//! - [`invariants`], [`trace`]: the safety checks, and readable counterexamples.
//! - [`explore`]: the breadth-first search. `reduce`, [`symmetry`] and [`table`] keep it small.
//! - [`runs`]: the bounds to explore.
//!
//! Views and their transition rules are production code. The rest is an abstraction, which
//! `tests/model/refinement.rs` checks against the real replica and planner.

#![forbid(unsafe_code)]

pub mod explore;
pub mod invariants;
pub mod log;
pub mod mutant;
mod reduce;
pub mod runs;
pub mod state;
pub mod steps;
pub mod symmetry;
pub mod table;
pub mod trace;
pub mod views;
