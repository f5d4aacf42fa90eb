//! The operator's control connections to the storage nodes.

mod convert;
pub mod heartbeat_thread;
pub mod stream;
pub mod tls;
