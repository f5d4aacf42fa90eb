//! Behavior that only ZEO nodes have.

pub mod client;
mod full_volume;
pub mod inodes;
mod large_record;
mod ports;
mod resync;
pub mod standalone;
mod volume;
