//! The control port, which receives the operator's commands and sends reports (V9). It admits only
//! the certificates of the operator and the mirror.

mod feed;
mod mirror;
mod report;
mod session;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use standby_control::OPERATOR_IDENTITY;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::mirror::MirrorTarget;
pub use self::session::{CloseReason, Session};
use crate::limits::{ACCEPT_RETRY_MS, CONTROL_SESSIONS_MAX, HANDSHAKE_MS};
use crate::tls::{Tls, TlsError, names_of};

/// The process behind a control port: a node, an archiver or a mirror.
pub trait Responder: Send + Sync + 'static {
    /// Serves an operator until it disconnects.
    fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> impl Future<Output = Result<(), CloseReason>> + Send;

    /// Serves a mirror until it disconnects.
    fn respond_to_mirror(
        &self,
        _io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> impl Future<Output = Result<(), CloseReason>> + Send {
        async { Err(CloseReason::Mirror) }
    }
}

impl Responder for Session {
    async fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        self.run(io).await
    }

    async fn respond_to_mirror(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        self.admit_mirror(io).await
    }
}

/// Opens the control port of an archiver or a mirror, and serves it in the background. Returns the
/// certificates of `tls_dir`, which are reloaded. The error names the flag.
pub(crate) fn start(
    responder: Arc<impl Responder>,
    address: SocketAddr,
    tls_dir: Option<&Path>,
    shutdown: CancellationToken,
) -> Result<Option<Tls>, String> {
    let tls = tls_dir.map(Tls::load).transpose();
    let tls = tls.map_err(|error| error.to_string())?;
    if let Some(tls) = &tls {
        tokio::spawn(tls.clone().reload_periodically());
    } else if !address.ip().is_loopback() {
        return Err("--control-listen must be a loopback address without --tls-dir".to_owned());
    }
    let listener = standby_interface::listen(address)
        .map_err(|error| format!("--control-listen: cannot listen on {address}: {error}"))?;
    tokio::spawn(serve(responder, listener, tls.clone(), shutdown));
    Ok(tls)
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
            Ok((stream, OPERATOR_IDENTITY)) => session.respond(stream).await,
            Ok((stream, _)) => session.respond_to_mirror(stream).await,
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
) -> Result<(tokio_rustls::server::TlsStream<TcpStream>, &'static str), TlsError> {
    let stream = tls
        .accept_mutual(stream, Duration::from_millis(HANDSHAKE_MS))
        .await?;
    let names = names_of(stream.get_ref().1.peer_certificates())?;
    let mut admitted = [OPERATOR_IDENTITY, standby_control::mirror::IDENTITY].into_iter();
    match admitted.find(|identity| names.iter().any(|name| name == identity)) {
        Some(identity) => Ok((stream, identity)),
        None => Err(TlsError::WrongIdentity {
            needs: OPERATOR_IDENTITY,
            names,
        }),
    }
}
