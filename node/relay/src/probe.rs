//! The relay's own `/livez`, `/readyz` and `/metrics`.
//!
//! They have a thread of their own. The kubelet restarts a relay that does not answer for a few
//! seconds, and on a starved CPU, a probe would wait that long behind the clients' traffic.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::routing::get;
use parking_lot::Mutex;
use standby_slots::probe_port;
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::Access;
use crate::limits::{HEARTBEAT_INTERVAL, PROBE_CONNECTIONS_MAX, PROBE_TIMEOUT, STALLED_AFTER};
use crate::state::State;

const OK: StatusCode = StatusCode::OK;
const UNAVAILABLE: StatusCode = StatusCode::SERVICE_UNAVAILABLE;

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

    async fn serve(self: Arc<Self>, listener: TcpListener) -> Infallible {
        let router = Router::new().fallback(get(move |target: Uri| async move {
            let (status, body) = self.respond(&target, Instant::now());
            let kind = [(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)];
            (status, kind, body)
        }));
        probe_port::serve(listener, PROBE_CONNECTIONS_MAX, move |stream, slot| {
            let deadline = tokio::time::Instant::now() + PROBE_TIMEOUT;
            probe_port::answer(stream, slot, router.clone(), deadline)
        })
        .await
    }

    /// Readiness does not depend on a primary: a relay without one must keep getting the
    /// connections that it is there to hold. It depends on reaching any node only with `?nodes`,
    /// because a sidecar's probe must not keep its application from starting.
    fn respond(&self, target: &Uri, now: Instant) -> (StatusCode, String) {
        let state = &self.state;
        if (target.path(), target.query()) == ("/readyz", Some("nodes"))
            && let Some(cause) = state.unfitness()
        {
            return (UNAVAILABLE, format!("{cause}\n"));
        }
        match target.path() {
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
                StatusCode::NOT_FOUND,
                "the paths are /livez, /readyz and /metrics\n".to_owned(),
            ),
        }
    }
}

#[cfg(test)]
mod tests;
