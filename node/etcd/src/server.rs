//! The client port: gRPC and HTTP on one listener, with or without TLS.
//!
//! Accepts connections, routes requests to services, and closes connections at shutdown or when the
//! node loses its role.

mod authority;
mod closing;
mod coalesce;
mod connections;
mod dialed;
mod dispatch;
mod endpoint;
mod etcd;
mod fallback;
mod front;
mod gzip;
mod ha;
mod half_close;
mod handshakes;
mod hold;
mod listen;
pub(crate) mod messages;
pub(crate) mod not_primary;
mod observe;
mod operations;
mod peer;
mod ping_acks;
mod preface;
mod rebalance;
mod request_size;
mod switchover;
mod tls_buffer;
mod watch;

use std::convert::Infallible;

use http::{Request, Response};
use tonic::body::Body;
use tower::Service;

pub use connections::CloseSignals;
pub(crate) use dialed::Dialed;
pub use endpoint::{Endpoint, EndpointTls, Identify, Traffic};
pub use etcd::{EtcdServer, ServerOptions};
pub use ha::HaPort;
pub use listen::{ALPN_PROTOCOLS, ClientServer};
pub use peer::Peer;
pub use request_size::MessageLimits;
pub use standby_interface::TlsSource;
pub use switchover::SwitchoverProxy;
pub(crate) use switchover::connect_to_node;

/// A service that answers HTTP requests, is always ready, and is cloned for each request.
pub trait Handler:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> Handler for S where
    S: Service<
            Request<Body>,
            Response = Response<Body>,
            Error = Infallible,
            Future: Send + 'static,
        > + Clone
        + Send
        + Sync
        + 'static
{
}
