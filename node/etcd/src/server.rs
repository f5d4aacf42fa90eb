//! The client port: gRPC and HTTP on one listener, with or without TLS.
//!
//! Accepts connections, routes requests to services, and closes connections at shutdown or when the
//! node loses its role.

mod auth;
mod authority;
mod concurrency;
mod connections;
mod dispatch;
mod etcd;
mod forward;
mod frame_cursor;
mod listen;
mod not_primary;
mod ping_acks;
mod preface;
mod request_size;

pub use auth::AuthHandler;
pub use concurrency::ConcurrencyServices;
pub use connections::CloseSignals;
pub use dispatch::{Dispatch, GrpcServices};
pub use etcd::{EtcdServer, ServerOptions};
pub use forward::Forwarder;
pub use listen::{ALPN_PROTOCOLS, ClientServer};
pub use request_size::MessageLimits;
pub use standby_interface::TlsSource;
