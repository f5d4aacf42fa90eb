//! The relay's own `/livez`, `/readyz` and `/metrics`.
//!
//! They have a thread of their own. The kubelet restarts a relay that does not answer for a few
//! seconds, and on a starved CPU, a probe would wait that long behind the clients' traffic.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use standby_slots::Slots;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::Access;
use crate::limits::{
    ACCEPT_PAUSE, HEARTBEAT_INTERVAL, MESSAGE_BYTES_MAX, PROBE_CONNECTIONS_MAX, PROBE_TIMEOUT,
    STALLED_AFTER,
};
use crate::state::State;

const OK: &str = "200 OK";
const UNAVAILABLE: &str = "503 Service Unavailable";

/// What the probes answer from.
pub struct Probes {
    state: Arc<State>,
    /// Ends readiness.
    terminating: CancellationToken,
    /// When the thread that relays clients last ran its timers.
    heartbeat: Mutex<Instant>,
}

impl Probes {
    pub fn new(state: Arc<State>, terminating: CancellationToken) -> Self {
        Self {
            state,
            terminating,
            heartbeat: Mutex::new(Instant::now()),
        }
    }

    /// Starts the thread. The returned future sends the heartbeats, so it must run on the thread
    /// that relays clients. Dropping it stops the probes.
    pub fn start(self, listener: TcpListener) -> io::Result<impl Future<Output = ()>> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let listener = {
            let _entered = runtime.enter();
            TcpListener::from_std(listener.into_std()?)?
        };
        let probes = Arc::new(self);
        let stop = CancellationToken::new();
        let stop_guard = stop.clone().drop_guard();
        let server = stop.run_until_cancelled_owned(Arc::clone(&probes).serve(listener));
        std::thread::Builder::new()
            .name("probes".to_owned())
            .spawn(move || runtime.block_on(server))?;
        Ok(async move {
            let _stop_guard = stop_guard;
            loop {
                sleep(HEARTBEAT_INTERVAL).await;
                *probes.heartbeat.lock() = Instant::now();
            }
        })
    }

    /// Answers one request per connection.
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let slots = Slots::new(PROBE_CONNECTIONS_MAX);
        loop {
            let (stream, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a probe connection");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let slot = slots.acquire(Some(address.ip())).await;
            let probes = Arc::clone(&self);
            tokio::spawn(async move {
                let answered = timeout(PROBE_TIMEOUT, probes.answer(stream));
                // A failure concerns only the caller.
                let _ = slot.eviction().run_until_cancelled(answered).await;
            });
        }
    }

    async fn answer(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut lines = BufReader::new((&mut stream).take(MESSAGE_BYTES_MAX as u64)).lines();
        let request = lines.next_line().await?.unwrap_or_default();
        // Closing with unread headers would reset the connection.
        while lines
            .next_line()
            .await?
            .is_some_and(|line| !line.is_empty())
        {}
        let (status, body) = self.respond(&request, Instant::now());
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await
    }

    /// Readiness does not depend on a primary: a relay without one must keep getting the
    /// connections that it is there to hold. It depends on reaching any node only with `?nodes`,
    /// because a sidecar's probe must not keep its application from starting.
    fn respond(&self, request: &str, now: Instant) -> (&'static str, String) {
        let state = &self.state;
        let Some(target) = request.strip_prefix("GET ") else {
            return ("400 Bad Request", "only GET is supported\n".to_owned());
        };
        let target = target.split(' ').next().unwrap_or_default();
        if target == "/readyz?nodes"
            && let Some(cause) = state.unfitness()
        {
            return (UNAVAILABLE, format!("{cause}\n"));
        }
        match target.split('?').next().unwrap_or_default() {
            "/livez" if now - *self.heartbeat.lock() >= STALLED_AFTER => {
                (UNAVAILABLE, "no longer relaying\n".to_owned())
            }
            "/livez" => (OK, "ok\n".to_owned()),
            "/readyz" if self.terminating.is_cancelled() => {
                (UNAVAILABLE, "shutting down\n".to_owned())
            }
            "/readyz" => match state.destinations(Access::ReadWrite).borrow().first() {
                Some(node) => (OK, format!("relaying to {}\n", node.address)),
                None => (OK, "no primary; holding connections\n".to_owned()),
            },
            "/metrics" => match state.metrics().encode() {
                Ok(text) => (OK, text),
                Err(error) => (UNAVAILABLE, format!("{error}\n")),
            },
            _ => (
                "404 Not Found",
                "the paths are /livez, /readyz and /metrics\n".to_owned(),
            ),
        }
    }
}

#[cfg(test)]
mod tests;
