//! The control port, which receives the operator's commands and sends reports (V9). It admits only
//! the operator's certificate.

mod feed;
mod report;
mod session;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use standby_control::OPERATOR_IDENTITY;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::session::{CloseReason, Session};
use crate::limits::{ACCEPT_RETRY_MS, CONTROL_SESSIONS_MAX, HANDSHAKE_MS};
use crate::tls::{Tls, TlsError, names_of};

/// The process behind a control port: a node or an archiver.
pub trait Responder: Send + Sync + 'static {
    /// Serves an operator until it disconnects.
    fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> impl Future<Output = Result<(), CloseReason>> + Send;
}

impl Responder for Session {
    async fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        self.run(io).await
    }
}

/// Serves the control port and its sessions until `shutdown`.
///
/// # Errors
/// Never fails. A rejected connection is logged, and the port keeps accepting.
pub async fn serve(
    session: Arc<impl Responder>,
    listener: TcpListener,
    tls: Option<Tls>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    let slots = Arc::new(Semaphore::new(CONTROL_SESSIONS_MAX));
    let sessions = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a control connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                continue;
            }
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
            tracing::warn!(limit = CONTROL_SESSIONS_MAX, "too many control connections");
            continue;
        };
        let (session, tls, shutdown) = (Arc::clone(&session), tls.clone(), shutdown.clone());
        sessions.spawn(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = serve_one(&*session, stream, tls.as_ref()) => {}
            }
            drop(slot);
        });
    }
    drop(listener);
    sessions.close();
    sessions.wait().await;
    Ok(())
}

async fn serve_one(session: &impl Responder, stream: TcpStream, tls: Option<&Tls>) {
    // This fails only on a socket that is about to close.
    let _ = stream.set_nodelay(true);
    let result = match tls {
        None => session.respond(stream).await,
        Some(tls) => match authenticate(tls, stream).await {
            Ok(stream) => session.respond(stream).await,
            Err(error) => {
                return tracing::warn!(%error, "rejected a control connection");
            }
        },
    };
    match result {
        Ok(()) => tracing::debug!("the operator disconnected"),
        Err(error) => tracing::info!(%error, "closed a control session"),
    }
}

async fn authenticate(
    tls: &Tls,
    stream: TcpStream,
) -> Result<tokio_rustls::server::TlsStream<TcpStream>, TlsError> {
    let stream = tls
        .accept_mutual(stream, Duration::from_millis(HANDSHAKE_MS))
        .await?;
    let names = names_of(stream.get_ref().1.peer_certificates())?;
    if !names.iter().any(|name| name == OPERATOR_IDENTITY) {
        return Err(TlsError::WrongIdentity {
            needs: OPERATOR_IDENTITY,
            names,
        });
    }
    Ok(stream)
}
