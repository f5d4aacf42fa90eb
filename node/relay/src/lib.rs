//! The relay: a TCP proxy on the client's host that follows a cluster's primary, and for ZEO's
//! read-only clients its replicas. Its member ports lead etcd clients to one node each.
//!
//! `cluster` decides, without I/O, where connections go and when they are reset. The relay is only
//! a shortcut: a node that is not the primary acknowledges nothing, whatever reaches it.

#![forbid(unsafe_code)]

mod address;
mod backlog;
mod cluster;
mod connection;
mod discovery;
mod flows;
pub mod kernel;
pub mod limits;
mod metrics;
mod options;
mod pipe;
mod probe;
pub mod report;
mod server;
mod starvation;
mod state;
mod turns;
mod watcher;

pub use options::Options;
pub use server::{Listeners, serve};
