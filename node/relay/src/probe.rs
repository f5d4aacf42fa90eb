//! The relay's own `/livez`, `/readyz` and `/metrics`.

use std::io;
use std::sync::Arc;

use standby_slots::Slots;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::Access;
use crate::limits::{ACCEPT_PAUSE, MESSAGE_BYTES_MAX, PROBE_CONNECTIONS_MAX, PROBE_TIMEOUT};
use crate::state::State;

/// Answers one request per connection. `terminating` ends readiness.
pub async fn serve(listener: TcpListener, state: Arc<State>, terminating: CancellationToken) {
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
        let state = Arc::clone(&state);
        let terminating = terminating.clone();
        tokio::spawn(async move {
            let answered = timeout(PROBE_TIMEOUT, answer(stream, &state, &terminating));
            // A failure concerns only the caller.
            let _ = slot.eviction().run_until_cancelled(answered).await;
        });
    }
}

async fn answer(
    mut stream: TcpStream,
    state: &State,
    terminating: &CancellationToken,
) -> io::Result<()> {
    let mut lines = BufReader::new((&mut stream).take(MESSAGE_BYTES_MAX as u64)).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    // Closing with unread headers would reset the connection.
    while lines
        .next_line()
        .await?
        .is_some_and(|line| !line.is_empty())
    {}
    let (status, body) = respond(&request, state, terminating.is_cancelled());
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await
}

/// Readiness does not depend on a primary: a relay without one must keep getting the
/// connections that it is there to hold. It depends on reaching any node only with `?nodes`, because
/// a sidecar's probe must not keep its application from starting.
fn respond(request: &str, state: &State, terminating: bool) -> (&'static str, String) {
    let Some(target) = request.strip_prefix("GET ") else {
        return ("400 Bad Request", "only GET is supported\n".to_owned());
    };
    let target = target.split(' ').next().unwrap_or_default();
    if target == "/readyz?nodes"
        && let Some(cause) = state.isolation()
    {
        return ("503 Service Unavailable", format!("{cause}\n"));
    }
    match target.split('?').next().unwrap_or_default() {
        "/livez" => ("200 OK", "ok\n".to_owned()),
        "/readyz" if terminating => ("503 Service Unavailable", "shutting down\n".to_owned()),
        "/readyz" => match state.destinations(Access::ReadWrite).borrow().first() {
            Some(primary) => ("200 OK", format!("relaying to {}\n", primary.address)),
            None => ("200 OK", "no primary; holding connections\n".to_owned()),
        },
        "/metrics" => ("200 OK", state.metrics().to_string()),
        _ => (
            "404 Not Found",
            "the paths are /livez, /readyz and /metrics\n".to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests;
