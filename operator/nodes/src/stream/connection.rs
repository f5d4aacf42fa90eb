//! Opens the TCP and TLS connection for one session with a node.

use std::io;
use std::net::SocketAddr;

use rustls_pki_types::ServerName;
use socket2::SockRef;
use standby_control::session::OperatorSession;
use standby_operator_core::reconciler::limits::NODE_CONNECT_MS;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{SessionError, Target};
use crate::clock::ms;
use crate::limits::{NODE_HANDSHAKE_MS, REPORT_BYTES_MAX, SEGMENT_BYTES_MAX};
use crate::tls::OperatorTls;

/// A session with a node. Dropping it closes the connection. The TLS state is boxed, or each future
/// that passes the session on would keep room for it.
pub(super) type Connection = OperatorSession<Box<TlsStream<TcpStream>>>;

/// Connects to a node and verifies its certificate.
pub(super) async fn open(target: &Target, tls: &OperatorTls) -> Result<Connection, SessionError> {
    let name = ServerName::try_from(target.pod.clone())?;
    let connector = TlsConnector::from(tls.config()?);
    let stream = timeout(ms(NODE_CONNECT_MS), connect(&target.address))
        .await
        .map_err(io::Error::from)?
        .map_err(SessionError::Connect)?;
    stream.set_nodelay(true).map_err(SessionError::Connect)?;
    let encrypted = timeout(ms(NODE_HANDSHAKE_MS), connector.connect(name, stream))
        .await
        .map_err(|_| SessionError::Timeout)?
        .map_err(SessionError::Handshake)?;
    Ok(OperatorSession::new(Box::new(encrypted)).with_message_limit(REPORT_BYTES_MAX))
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    // Where the kernel lacks the option, the connection still works on a sound network.
    if let Err(error) = SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES_MAX) {
        tracing::debug!(%error, "cannot limit the segment size");
    }
    socket.connect(address).await
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
