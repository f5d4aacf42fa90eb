//! Reader and bulk writer for bbolt files, the format of etcd's snapshots.
//!
//! Neither holds more than one path of the tree in memory. Buckets are not nested, as in etcd.

#![forbid(unsafe_code)]

mod checksum;
mod error;
mod limits;
mod meta;
mod page;
mod reader;
mod source;
mod writer;

#[cfg(test)]
mod tests;

pub use checksum::{CHECKSUM_BYTES, Checksum};
pub use error::Error;
pub use reader::{Database, Pairs};
pub use source::Source;
pub use writer::{Layout, Writer};
