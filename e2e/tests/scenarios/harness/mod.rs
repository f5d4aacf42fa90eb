//! Tests of the harness and its checkers.

pub mod history_checker;
pub mod local_kubernetes;
pub mod workload_checker;
pub mod zeo_checker;
