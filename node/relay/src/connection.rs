//! One client connection: held until a node answers, and then relayed to it.
//!
//! No byte is passed on until the primary has answered a ping that was sent after the connect.
//! Until then, the connection can move to another node without the client noticing.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::mem::DropGuard;
use std::pin::pin;
use std::time::{Duration, Instant};

use standby_slots::Slot;
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::time::{sleep, sleep_until, timeout};

use crate::address::NodeAddress;
use crate::cluster::{Access, Event};
use crate::limits::{
    ABANDONED_AFTER, ABANDONED_CHECK_INTERVAL, CONNECT_PAUSE_MAX, CONNECT_PAUSE_MIN,
    CONNECT_TIMEOUT, PACING_EXTENDED_FOR, PACING_PERIOD, REFUSAL_WITHIN, STOPPING_HOLD,
};
use crate::metrics::Reason;
use crate::pipe::{self, End};
use crate::state::{Destination, Registration, State};

/// How a client is to be served.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub access: Access,
    /// Selects one of the destinations. It increases with each connection, so that they are used in
    /// round-robin order.
    pub rotation: usize,
    /// The port to connect to in place of the destination's.
    pub port: Option<u16>,
    pub hold_timeout: Duration,
}

/// A connection to a node.
struct Upstream {
    server: TcpStream,
    node: NodeAddress,
    registration: Registration,
}

/// Serves a client until either side closes, its node is lost, or it is evicted from its slot.
pub async fn serve(state: &State, client: TcpStream, slot: &Slot, route: Route) {
    let mut relayed = pin!(relay(state, &client, route));
    tokio::select! {
        // `identify` must see the first byte before `relay` consumes it.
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
    let eviction = slot.eviction();
    let mut first = [0];
    let peeked = eviction.run_until_cancelled(client.peek(&mut first)).await;
    slot.identify();
    peeked.is_some()
}

async fn relay(state: &State, client: &TcpStream, route: Route) {
    // Boxed, so that a relayed connection does not keep the memory for holding.
    let Some(upstream) = Box::pin(hold(state, client, route)).await else {
        return pipe::reset(client);
    };
    let Ok(flow) = state.flows.add(&upstream.server) else {
        return pipe::reset(client);
    };
    let connected_at = Instant::now();
    let end = tokio::select! {
        biased;
        () = upstream.registration.must_reset() => End::Broken,
        () = flow.lost() => End::Lost,
        end = pipe::run(client, &upstream.server, &flow, state) => end,
    };
    if route.access == Access::ReadOnly && connected_at.elapsed() < REFUSAL_WITHIN {
        state.record(upstream.node, Event::ReaderRefused);
    }
    if end == End::Evicted && state.count_rejection(Reason::Memory) {
        tracing::warn!("resetting a stalled connection: unread data fills the memory limit");
    }
    if end == End::Lost && state.count_rejection(Reason::Unacknowledged) {
        tracing::warn!(node = %upstream.node, "resetting a connection that loses every packet; check the firewalls on its path");
    }
    if end != End::Closed {
        pipe::reset(client);
        pipe::reset(&upstream.server);
        // Closing the sockets costs more than a copy, and thousands may end at once.
        state.response_turns.take().await;
    }
}

async fn hold(state: &State, client: &TcpStream, route: Route) -> Option<Upstream> {
    state.count(|metrics| metrics.held += 1);
    let _held = DropGuard::new(state, |state| state.count(|metrics| metrics.held -= 1));
    pipe::configure(client).ok()?;
    let mut failure = None;
    let began = Instant::now();
    tokio::select! {
        biased;
        () = abandoned(client) => return None,
        () = belongs_to_successor(state), if matches!(route.access, Access::Member(_)) => return None,
        upstream = connect_to_node(state, route, &mut failure) => {
            let is_abandoned = began.elapsed() >= ABANDONED_AFTER && has_closed(client).await;
            return upstream.filter(|_| !is_abandoned);
        }
        () = sleep(route.hold_timeout) => {}
    }
    if state.count_rejection(Reason::HoldTimeout) {
        let wanted = match route.access {
            Access::ReadWrite => "primary",
            Access::ReadOnly => "node with a read-only port",
            Access::Member(_) => "node for a member port",
        };
        tracing::warn!(
            reachable_nodes = state.metrics().reachable_nodes,
            last_failure = failure,
            "resetting a connection: no {wanted} answered within --hold-timeout-ms"
        );
    }
    None
}

/// Resolves once a held connection should rather wait at the relay that replaces this one.
async fn belongs_to_successor(state: &State) {
    state.gradual_stop.cancelled().await;
    sleep(STOPPING_HOLD).await;
}

/// Resolves once the client has given up, so that its request is not delivered long afterwards.
async fn abandoned(client: &TcpStream) {
    sleep(ABANDONED_AFTER).await;
    // Unread data keeps the socket readable, so a close cannot be awaited.
    while !has_closed(client).await {
        sleep(ABANDONED_CHECK_INTERVAL).await;
    }
}

async fn has_closed(client: &TcpStream) -> bool {
    // A socket to which nothing was written is writable, so this does not wait for a client that has sent nothing.
    let ready = client.ready(Interest::READABLE | Interest::WRITABLE).await;
    ready.is_err() || ready.is_ok_and(Ready::is_read_closed)
}

/// Starts over after a failed attempt, and whenever the destinations change. The client notices
/// nothing, because none of its bytes has been passed on.
async fn connect_to_node(
    state: &State,
    route: Route,
    failure: &mut Option<String>,
) -> Option<Upstream> {
    let mut destinations = state.destinations(route.access);
    let mut rotation = route.rotation;
    let mut pause = CONNECT_PAUSE_MIN;
    loop {
        let chosen = choose(&destinations.borrow_and_update(), rotation);
        let Some(mut destination) = chosen else {
            destinations.changed().await.ok()?;
            continue;
        };
        if let Some(port) = route.port {
            destination.address.set_port(port);
        }
        let attempt = async {
            if let Some(since) = destination.paced_since {
                pace(state, since).await;
            }
            let connected = connect(&destination).await;
            if let Err(error) = &connected {
                *failure = Some(format!("{}: {error}", destination.address));
                sleep(pause).await;
            }
            connected.ok()
        };
        tokio::select! {
            biased;
            changed = destinations.changed() => {
                changed.ok()?;
                pause = CONNECT_PAUSE_MIN;
            }
            server = attempt => {
                if let Some(server) = server {
                    let node = destination.link.address;
                    let registration = destination.link.register(route.access);
                    return Some(Upstream { server, node, registration });
                }
                rotation = rotation.wrapping_add(1);
                pause = (2 * pause).min(CONNECT_PAUSE_MAX);
            }
        }
    }
}

/// Delays the connection of a client that another port serves. While the relay is congested, the handshake
/// would only delay the requests on that port, so the connection waits for a further period.
async fn pace(state: &State, since: Instant) {
    wait_within_period(since).await;
    while since.elapsed() < PACING_EXTENDED_FOR && state.request_turns.is_congested().await {
        wait_within_period(Instant::now()).await;
    }
}

/// Waits until a random moment of the period that began at `since`. Unlike a rate for each relay, this
/// also spreads the connections of hundreds of sidecars.
async fn wait_within_period(since: Instant) {
    let [share, ..] = RandomState::new().hash_one(()).to_le_bytes();
    let due = since + PACING_PERIOD * u32::from(share) / u32::from(u8::MAX);
    sleep_until(due.into()).await;
}

fn choose(destinations: &[Destination], rotation: usize) -> Option<Destination> {
    let index = rotation.checked_rem(destinations.len())?;
    Some(destinations[index].clone())
}

async fn connect(destination: &Destination) -> io::Result<TcpStream> {
    let turn = destination.link.connecting.acquire().await;
    let server = timeout(CONNECT_TIMEOUT, TcpStream::connect(destination.address)).await??;
    drop(turn);
    pipe::configure_upstream(&server)?;
    // The kernel also accepts connections for a process that is stopped or exiting. A client whose
    // handshake fails there backs off for a second or more.
    destination.link.confirm().await;
    server.take_error()?.map_or(Ok(server), Err)
}
