//! The ZEO server: connections, transactions and pack, on top of the replicated object store.

mod options;

pub use options::{ServerOptions, WireEncoding};
