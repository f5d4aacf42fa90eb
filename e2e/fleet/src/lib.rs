//! Simulates many storage nodes in one process, for benchmarking an operator with many clusters on
//! one machine. Each node serves the control protocol at its own address, adopts pushed views, and
//! can be killed.
//!
//! The nodes store no entries and serve no clients. Replication is reduced to a log position that
//! running followers copy from their primary.

pub mod command;
pub mod limits;
pub mod model;
pub mod serve;
pub mod wire;
