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

use standby_core::identity;
use standby_interface::{Slot, Slots, accept, rate_limited};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::mirror::MirrorTarget;
pub use self::session::{CloseReason, Session};
use crate::limits::{CONTROL_SESSIONS_MAX, HANDSHAKES_MAX};
use crate::tls::{Tls, authenticate};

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
    let handshakes = Slots::new(HANDSHAKES_MAX);
    let slots = Arc::new(Semaphore::new(CONTROL_SESSIONS_MAX));
    let sessions = TaskTracker::new();
    let next = || accept("control", || listener.accept());
    while let Some((stream, address)) = shutdown.run_until_cancelled(next()).await {
        let handshake = handshakes.acquire(Some(address.ip())).await;
        let session = Arc::clone(&session);
        let tls = tls.clone();
        let slots = Arc::clone(&slots);
        sessions.spawn(shutdown.clone().run_until_cancelled_owned(async move {
            serve_one(&*session, stream, tls.as_ref(), handshake, &slots).await;
        }));
    }
    drop(listener);
    sessions.close();
    sessions.wait().await;
    Ok(())
}

async fn serve_one(
    session: &impl Responder,
    stream: TcpStream,
    tls: Option<&Tls>,
    handshake: Slot,
    slots: &Semaphore,
) {
    // This fails only on a socket that is about to close.
    let _ = stream.set_nodelay(true);
    let admitted = [identity::OPERATOR, identity::MIRROR];
    let rejection = "rejected a control connection";
    let peer = authenticate(tls, stream, handshake, &admitted, rejection).await;
    let Some((stream, names)) = peer else { return };
    let Ok(_slot) = slots.try_acquire() else {
        return rate_limited!(tracing::warn!(
            limit = CONTROL_SESSIONS_MAX,
            "too many control connections"
        ));
    };
    let ended = if names.is_none_or(|names| names.iter().any(|name| name == identity::OPERATOR)) {
        session.respond(stream).await
    } else {
        session.respond_to_mirror(stream).await
    };
    match ended {
        Ok(()) => tracing::debug!("the operator disconnected"),
        Err(error) => {
            rate_limited!(per error.to_string(), tracing::info!(%error, "closed a control session"));
        }
    }
}
