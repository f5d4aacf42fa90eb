//! The integration tests of the store, in one binary to save linking time.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod engine;
mod kill;
mod log;
mod log_clock;
mod log_damage;
mod log_model;
mod support;
mod volume;
mod volume_crash;
