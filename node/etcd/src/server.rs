//! The client port: gRPC and HTTP on one listener, plain or over TLS.
//!
//! Accepts connections, says which service a request belongs to, and ends connections: at shutdown,
//! and when the node loses its role. Never looks into a request.

mod connections;
mod dispatch;
mod etcd;
mod forward;
mod frame_cursor;
mod listen;
mod not_primary;
mod ping_acks;
mod preface;

pub use connections::Lifetimes;
pub use dispatch::{Dispatch, GrpcServices};
pub use etcd::{EtcdServer, ServerOptions};
pub use forward::Forwarder;
pub use listen::{ALPN_PROTOCOLS, ClientServer, TlsSource};
