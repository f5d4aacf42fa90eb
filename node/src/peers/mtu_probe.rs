//! Tests whether full-sized packets reach each peer, to find MTU black holes.
//!
//! Behind a black hole, heartbeats pass and a client's large request never arrives, so only an active
//! probe finds it. A lost segment blocks all later ones, so each probe has a connection of its own to
//! the peer port. It sends a small segment, then one of the maximum size, and asks the kernel which of
//! them were acknowledged:
//!
//! | Small | Full-sized | Outcome |
//! |---|---|---|
//! | Acknowledged at the first attempt | Acknowledged, perhaps after path MTU discovery | Arrived |
//! | Acknowledged at the first attempt | Not acknowledged despite retransmissions | Lost |
//! | Anything else, as in a partition | Not sent | Inconclusive |
//!
//! The peer's kernel acknowledges, so a stopped or busy process loses nothing. No TLS handshake is
//! completed, because a black hole could block that too. The two segments only begin a TLS record,
//! so the peer takes the end of the connection for a disconnect, and logs no warning.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use socket2::SockRef;
use standby_store::volume::PeerAddress;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until};

use super::PeerContext;
use super::dialer::{Addresses, connect};
use super::network::Tcp;
use crate::limits::{HANDSHAKE_MS, MTU_PROBE_EVERY_MS, MTU_PROBE_LARGE_MS, MTU_PROBE_SMALL_MS};
use crate::pressure::{Endpoints, MtuOutcome, Sending};
use crate::replication::{Command, Notification};

/// The header of a TLS handshake record of 16 KiB.
const RECORD_HEADER: [u8; 5] = [0x16, 3, 1, 0x40, 0];
/// One byte less than that record needs.
static PADDING: [u8; 0x3fff] = [0; 0x3fff];

/// Runs on the node `name` until the driver stops. Peers without TLS are on loopback, and need no
/// probes.
pub async fn run<O>(context: Arc<PeerContext<O>>, name: String, addresses: Addresses) {
    let results = &context.shared.pressure.mtu;
    while context.tls.is_some() && addresses.has_changed().is_ok() {
        let started = Instant::now();
        let mut peers = addresses.borrow().0.clone();
        peers.retain(|peer| peer.name != name);
        results.retain(|name| peers.iter().any(|peer| peer.name == name));
        join_all(peers.iter().map(|peer| probe(&context, peer))).await;
        let interval_ms = if results.has_losses() {
            HANDSHAKE_MS
        } else {
            MTU_PROBE_EVERY_MS
        };
        sleep_until(started + Duration::from_millis(interval_ms)).await;
    }
}

async fn probe<O>(context: &PeerContext<O>, peer: &PeerAddress) {
    let mut stream = connect(&Tcp, &peer.peer).await.ok();
    let outcome = match &mut stream {
        Some(stream) => send_segments(stream).await.unwrap_or_else(|error| {
            tracing::debug!(peer = peer.name, %error, "cannot probe the path MTU");
            MtuOutcome::Inconclusive
        }),
        None => MtuOutcome::Inconclusive,
    };
    if context.shared.pressure.mtu.record(&peer.name, outcome) {
        // The driver stops only when the process exits.
        let _ = context.send(Command::Notification(Notification::ReportNow));
    }
    if let Some(stream) = stream.filter(|_| outcome != MtuOutcome::Arrived) {
        // Otherwise the kernel would keep retransmitting. This fails only on a closed connection.
        let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
    }
}

async fn send_segments(stream: &mut TcpStream) -> io::Result<MtuOutcome> {
    let small = send(stream, &RECORD_HEADER, MTU_PROBE_SMALL_MS).await?;
    if small.unacknowledged_bytes > 0 || small.retransmitted > 0 {
        return Ok(MtuOutcome::Inconclusive);
    }
    let segment = PADDING.get(..small.segment_bytes).unwrap_or(&PADDING);
    let large = send(stream, segment, MTU_PROBE_LARGE_MS).await?;
    Ok(match large.unacknowledged_bytes {
        0 => MtuOutcome::Arrived,
        _ => MtuOutcome::Lost,
    })
}

/// Sends `bytes`, and returns the connection's state `wait_ms` later. The write does not block,
/// because a new socket's buffer has room for it.
async fn send(stream: &mut TcpStream, bytes: &[u8], wait_ms: u64) -> io::Result<Sending> {
    let endpoints = Endpoints::of(stream).ok_or(io::ErrorKind::NotConnected)?;
    stream.write_all(bytes).await?;
    sleep(Duration::from_millis(wait_ms)).await;
    Sending::read(endpoints)
}
