//! Behavior that only ZEO nodes have.

pub mod client;
pub mod inodes;
mod ports;
mod resync;
pub mod standalone;
mod volume;
