//! One client connection: held until a primary answers, and then relayed to it.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use standby_slots::Slot;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::limits::{
    ABANDONED_AFTER, ABANDONED_CHECK_INTERVAL, CONNECT_PAUSE_MAX, CONNECT_PAUSE_MIN,
    CONNECT_TIMEOUT,
};
use crate::metrics::Reason;
use crate::pipe::{self, End};
use crate::state::{Link, State};

/// A connection to the primary, and the token that resets it.
type Upstream = (TcpStream, Arc<CancellationToken>);

/// Serves a client until either side closes, its node is lost, or it is evicted from its slot.
pub async fn serve(state: &State, client: TcpStream, slot: &Slot, hold_timeout: Duration) {
    let mut relayed = pin!(relay(state, &client, hold_timeout));
    tokio::select! {
        // The first byte must be seen before it is passed on.
        biased;
        // Boxed, so that an identified connection does not keep the memory for this.
        is_identified = Box::pin(identify(&client, slot)) => {
            if !is_identified {
                state.count_rejection(Reason::Limit);
                return pipe::reset(&client);
            }
        }
        () = &mut relayed => return,
    }
    relayed.await;
}

/// Waits for the client's first byte. Returns `false` if it is evicted before that.
async fn identify(client: &TcpStream, slot: &Slot) -> bool {
    let (eviction, mut first) = (slot.eviction(), [0]);
    let peeked = eviction.run_until_cancelled(client.peek(&mut first)).await;
    slot.identify();
    peeked.is_some()
}

/// Counts a connection as held for as long as this exists.
struct Held<'a>(&'a State);

impl<'a> Held<'a> {
    fn new(state: &'a State) -> Self {
        state.count(|metrics| metrics.held += 1);
        Self(state)
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.count(|metrics| metrics.held -= 1);
    }
}

async fn relay(state: &State, client: &TcpStream, hold_timeout: Duration) {
    // Boxed, so that a relayed connection does not keep the memory for holding.
    let Some((server, lost)) = Box::pin(hold(state, client, hold_timeout)).await else {
        return pipe::reset(client);
    };
    let end = tokio::select! {
        biased;
        () = lost.cancelled() => End::Broken,
        end = pipe::run(client, &server, &state.backlogs) => end,
    };
    if end == End::Evicted && state.count_rejection(Reason::Memory) {
        tracing::warn!("resetting a stalled connection: unread data fills the memory limit");
    }
    if end != End::Closed {
        pipe::reset(client);
        pipe::reset(&server);
    }
}

async fn hold(state: &State, client: &TcpStream, limit: Duration) -> Option<Upstream> {
    let _held = Held::new(state);
    pipe::configure(client).ok()?;
    let mut failure = None;
    tokio::select! {
        biased;
        () = abandoned(client) => return None,
        upstream = connect_to_primary(state, &mut failure) => return upstream,
        () = sleep(limit) => {}
    }
    if state.count_rejection(Reason::HoldTimeout) {
        tracing::warn!(
            reachable_nodes = state.metrics().reachable_nodes,
            last_failure = failure,
            "resetting a connection: no primary answered within --hold-timeout-ms"
        );
    }
    None
}

/// Resolves once the client has given up, so that its request is not delivered long afterwards.
async fn abandoned(client: &TcpStream) {
    sleep(ABANDONED_AFTER).await;
    // Unread data keeps the socket readable, so a close cannot be awaited.
    while (client.ready(Interest::READABLE).await).is_ok_and(|ready| !ready.is_read_closed()) {
        sleep(ABANDONED_CHECK_INTERVAL).await;
    }
}

/// Starts over whenever the primary changes. The client notices nothing, because none of its bytes
/// has been passed on.
async fn connect_to_primary(state: &State, failure: &mut Option<String>) -> Option<Upstream> {
    let mut primary = state.primary();
    loop {
        let link = primary.borrow_and_update().clone();
        let Some(link) = link else {
            primary.changed().await.ok()?;
            continue;
        };
        tokio::select! {
            biased;
            changed = primary.changed() => changed.ok()?,
            server = connect(&link, failure) => return Some((server, link.register())),
        }
    }
}

async fn connect(link: &Link, failure: &mut Option<String>) -> TcpStream {
    let mut pause = CONNECT_PAUSE_MIN;
    loop {
        match attempt(link).await {
            Ok(server) => return server,
            Err(error) => *failure = Some(format!("{}: {error}", link.address)),
        }
        sleep(pause).await;
        pause = (2 * pause).min(CONNECT_PAUSE_MAX);
    }
}

async fn attempt(link: &Link) -> io::Result<TcpStream> {
    let server = timeout(CONNECT_TIMEOUT, TcpStream::connect(link.address.client())).await??;
    pipe::configure(&server)?;
    // The kernel also accepts connections for a process that is stopped or exiting. A client whose
    // handshake fails there backs off for a second or more.
    link.confirm().await;
    server.take_error()?.map_or(Ok(server), Err)
}
