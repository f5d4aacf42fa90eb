//! Puts data back as it was, in a running cluster.
//!
//! A rewind writes the old state forward as an ordinary client. History is not rewritten, so
//! watches, caches, replicas and archives stay valid, and the rewind can itself be undone.

#![forbid(unsafe_code)]

mod connection;
mod error;
pub mod etcd;
mod limits;
pub mod report;
pub mod zeo;

pub use connection::{Primary, Socket};
pub use error::{Error, Result};
pub use report::Report;

/// What a rewind shows.
#[derive(Clone, Copy, Debug)]
pub struct Display {
    /// The length of each list in the report.
    pub rows: usize,
    /// No progress on standard error.
    pub quiet: bool,
}
