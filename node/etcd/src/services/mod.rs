//! The gRPC services that clients call. They validate requests and hand them to the log, the state
//! or the watch hub.

mod alarms;
pub mod auth;
mod authorize;
pub mod cluster;
mod declared_users;
pub(crate) mod diagnosis;
mod election;
pub(crate) mod forwarding;
pub mod guard;
mod ignore_value;
pub mod kv;
pub mod lease;
mod lock;
pub mod maintenance;
mod mirror;
pub mod node;
mod primary_calls;
pub(crate) mod queue;
mod root_password;
mod space_probe;
mod sweep;
mod tenant_quota;
mod validate;
pub mod watch;
mod write_queue;

#[cfg(test)]
mod tests;
