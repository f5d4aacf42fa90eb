//! Shared test support: in-process fake replication and a server on top of it.

pub mod json;
mod local_replication;
mod local_server;

pub use local_replication::LocalReplication;
pub use local_server::LocalServer;
