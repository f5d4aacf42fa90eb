//! Forwards requests to the new primary after a switchover (V8), so that clients are not rejected
//! while they are still connected here and hosts still route the Service here.
//!
//! The other node responds only if it is the primary (V1). A request is never sent twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{Request, Response};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::body::Body;

use super::Peer;
use crate::limits::{
    FORWARD_KEEPALIVE_MS, FORWARD_KEEPALIVE_TIMEOUT_MS, H2_SHARED_WINDOW_BYTES,
    H2_STREAM_WINDOW_BYTES, REQUESTS_HELD_MAX, REQUESTS_HELD_MS,
};

/// Where requests are handled.
#[derive(Clone, Debug, Default)]
enum Destination {
    /// On this node, whatever its role.
    #[default]
    Local,
    /// Not known yet: this node has stepped down and is waiting for the next view.
    Pending,
    /// On the new primary.
    Remote(SendRequest<Body>),
}

/// Holds or forwards requests around a switchover. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SwitchoverProxy {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Whether requests are being held or forwarded. Checked by every request.
    active: AtomicBool,
    destination: watch::Sender<Destination>,
    /// Limits the number of held requests.
    held: Semaphore,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            active: AtomicBool::default(),
            destination: watch::Sender::default(),
            held: Semaphore::new(REQUESTS_HELD_MAX),
        }
    }
}

impl SwitchoverProxy {
    /// Starts holding requests until their destination is known.
    pub fn hold(&self) {
        self.set(Destination::Pending, true);
    }

    /// Resumes handling requests locally, including the held ones.
    pub fn stop(&self) {
        self.set(Destination::Local, false);
    }

    /// Starts forwarding requests over `io`, a connection to the new primary's client port. The
    /// returned task ends with that connection.
    ///
    /// # Errors
    /// If the HTTP/2 handshake fails. The destination is then unchanged.
    pub async fn forward_to<IO>(&self, io: IO) -> hyper::Result<JoinHandle<()>>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (requests, running) = connect_to_node(io).await?;
        self.set(Destination::Remote(requests), true);
        Ok(running)
    }

    fn set(&self, destination: Destination, active: bool) {
        self.shared.destination.send_replace(destination);
        self.shared.active.store(active, Ordering::Release);
    }

    /// Whether requests are being held or forwarded.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.shared.active.load(Ordering::Acquire)
    }

    /// Forwards the request, or returns it as the error if it must be handled locally.
    #[expect(
        clippy::result_large_err,
        reason = "the error is the request, which is moved anyway"
    )]
    pub(super) async fn forward(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Request<Body>> {
        let Some(mut requests) = self.await_destination().await else {
            return Err(request);
        };
        if requests.ready().await.is_err() {
            return Err(request);
        }
        Peer::forward(&mut request);
        Ok(match requests.send_request(request).await {
            Ok(response) => response.map(Body::new),
            // The outcome is unknown, as with any broken connection.
            Err(error) => {
                let text = format!("standby: the connection to the new primary failed: {error}");
                Status::unavailable(text).into_http()
            }
        })
    }

    /// Waits for the destination. Returns `None` if it is this node, too many requests are held, or
    /// the wait times out.
    async fn await_destination(&self) -> Option<SendRequest<Body>> {
        let mut destination = self.shared.destination.subscribe();
        let _held = self.shared.held.try_acquire().ok()?;
        let known =
            destination.wait_for(|destination| !matches!(destination, Destination::Pending));
        let known = tokio::time::timeout(Duration::from_millis(REQUESTS_HELD_MS), known).await;
        match known {
            Ok(Ok(destination)) => match &*destination {
                Destination::Remote(requests) => Some(requests.clone()),
                Destination::Local | Destination::Pending => None,
            },
            _ => None,
        }
    }
}

/// Starts HTTP/2 on `io`, a connection to another node's client port. The returned task ends with
/// that connection.
pub(crate) async fn connect_to_node<IO>(
    io: IO,
) -> hyper::Result<(SendRequest<Body>, JoinHandle<()>)>
where
    IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        // Fail forwarded requests if the other host vanishes.
        .keep_alive_interval(Some(Duration::from_millis(FORWARD_KEEPALIVE_MS)))
        .keep_alive_timeout(Duration::from_millis(FORWARD_KEEPALIVE_TIMEOUT_MS))
        .initial_stream_window_size(H2_STREAM_WINDOW_BYTES)
        // All clients share the window, so one that stops reading must not block the others.
        .initial_connection_window_size(H2_SHARED_WINDOW_BYTES);
    let (requests, connection) = builder.handshake(TokioIo::new(io)).await?;
    // Once `requests` is dropped, the connection closes after its last request.
    let running = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "the connection to the primary failed");
        }
    });
    Ok((requests, running))
}

#[cfg(test)]
mod tests;
