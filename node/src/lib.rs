//! The node process: the threads, sockets and TLS that connect the replication core, the store and
//! the client protocol. Replication decisions are made in `standby_core`.

#![forbid(unsafe_code)]

mod advice;
mod backup;
pub mod cli;
pub mod config;
pub mod control;
pub mod disk_watch;
pub mod feed;
pub mod file_system;
pub mod interfaces;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod peers;
mod permissions;
pub mod pressure;
pub mod probe;
mod repair;
pub mod replication;
pub mod run;
mod scrub;
mod selftest;
mod state;
#[cfg(test)]
mod tests;
pub mod tls;
