//! The ZEO server: connections, transactions and pack, on top of the replicated object store.

mod clock;
pub mod commit;
mod connection;
mod diagnosis;
mod errors;
mod event_log;
mod gauges;
pub mod interface;
mod invalidations;
pub mod limits;
mod metrics;
mod options;
pub mod pack;
mod pools;
mod server;
mod shared;
mod shares;
mod space;
mod term;

pub use invalidations::Invalidations;
pub use options::{ServerOptions, WireEncoding};
pub use server::{Access, Server, ServerParts, StartError};
pub use shares::ZeoShares;
