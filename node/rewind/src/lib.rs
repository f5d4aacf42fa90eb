//! Restores the data of a running cluster to an earlier state.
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

pub use connection::Primary;
pub use error::{Error, Result};
pub use report::Report;
pub use standby_zeo_transfer::client::Socket;

/// How much a rewind reports.
#[derive(Clone, Copy, Debug)]
pub struct Display {
    /// The maximum number of rows in each list of the report.
    pub rows: usize,
    /// Whether to hide the progress on standard error.
    pub quiet: bool,
}
