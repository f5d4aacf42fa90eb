//! The services that clients call. They translate between the wire and the parts; they decide nothing
//! about keys.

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
