//! Opens the TCP and TLS connection for one session with a node.

use std::io;

use rustls_pki_types::ServerName;
use standby_control::session::OperatorSession;
use standby_operator_core::reconciler::limits::NODE_CONNECT_MS;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{SessionError, Target};
use crate::clock::ms;
use crate::limits::{NODE_HANDSHAKE_MS, REPORT_BYTES_MAX};
use crate::tls::OperatorTls;

/// A session with a node. Dropping it closes the connection. The TLS state is boxed, or each future
/// that passes the session on would keep room for it.
pub(super) type Connection = OperatorSession<Box<TlsStream<TcpStream>>>;

/// Connects to a node and verifies its certificate.
pub(super) async fn open(target: &Target, tls: &OperatorTls) -> Result<Connection, SessionError> {
    let name = ServerName::try_from(target.pod.clone())?;
    let connector = TlsConnector::from(tls.config()?);
    let stream = timeout(ms(NODE_CONNECT_MS), TcpStream::connect(&target.address))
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
