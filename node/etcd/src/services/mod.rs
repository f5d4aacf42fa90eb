//! The gRPC services that clients call. They validate requests and hand them to the log, the state
//! or the watch hub.

pub mod auth;
mod blocking;
pub mod cluster;
mod ignore_value;
pub mod kv;
pub mod lease;
pub mod maintenance;
pub mod node;
mod validate;
pub mod watch;

#[cfg(test)]
mod tests;
