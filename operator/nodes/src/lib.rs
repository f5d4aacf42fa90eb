//! The operator's control connections to the storage nodes. The local demo uses them too.

pub mod clock;
pub mod containment;
pub mod convert;
pub mod heartbeat_thread;
mod limits;
pub mod stream;
pub mod tls;
