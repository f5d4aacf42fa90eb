//! A node's on-disk storage: the write-ahead log, the adopted view, the volume's identity, and the
//! ordered key-value engine under the state machine.
//!
//! Payloads are opaque here, and `standby-core` decides what may be acknowledged.

#![forbid(unsafe_code)]

pub mod disk;
pub mod engine;
pub mod limits;
pub mod log;
pub mod scrub;
pub mod volume;

pub use disk::{DiskSpace, disk_space};
