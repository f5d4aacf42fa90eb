//! A plain HTTP port for the kubelet and Prometheus. No client authenticates, so each connection
//! serves one request and may be evicted: no client can hold a slot that a probe needs.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};

use crate::{Slot, Slots, accept};

/// The timeout for reading a request's headers.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of those headers, as in nginx. It bounds the memory of a connection.
const HEADER_BYTES_MAX: usize = 8 << 10;

/// Runs `handle` for up to `capacity` connections at a time, each until it is evicted.
pub async fn serve<F>(
    listener: TcpListener,
    capacity: usize,
    handle: impl Fn(TcpStream, Slot) -> F,
) -> Infallible
where
    F: Future<Output: Send> + Send + 'static,
{
    let slots = Slots::new(capacity);
    loop {
        let (stream, address) = accept("probe", || listener.accept()).await;
        let slot = slots.acquire(Some(address.ip())).await;
        let eviction = slot.eviction();
        tokio::spawn(eviction.run_until_cancelled_owned(handle(stream, slot)));
    }
}

/// Answers one request, and frees the slot. `deadline` also covers a client that never reads.
pub async fn answer(stream: TcpStream, _slot: Slot, router: Router, deadline: Instant) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX)
        .keep_alive(false)
        .half_close(true)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    match timeout_at(deadline, connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "probe connection failed"),
        Err(_) => tracing::debug!("probe connection timed out"),
    }
}

#[cfg(test)]
mod tests;
