//! Sends packets to the other followers while the link to the primary is losing packets.
//!
//! Followers otherwise exchange nothing, so the operator could not tell a bad host from a bad
//! network. The kernel counts what is lost. Each packet is an acknowledgement for epoch 0, which
//! every release ignores.

use std::sync::Arc;
use std::time::Duration;

use futures::SinkExt;
use futures::future::join_all;
use standby_core::{Epoch, Index, Message, NodeId};
use standby_store::volume::PeerAddress;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::codec::FramedWrite;

use super::connection::{self, CloseReason};
use super::dialer::{Addresses, connect};
use super::network::Tcp;
use super::{PeerContext, wire};
use crate::limits::{LOSS_PROBE_EVERY_MS, PRESSURE_EVERY_MS};
use crate::pressure::Endpoints;

const PAUSE: Duration = Duration::from_millis(PRESSURE_EVERY_MS);

/// Runs on the node `name` until the driver stops.
pub async fn run<O: Send + 'static>(
    context: Arc<PeerContext<O>>,
    name: String,
    follow: watch::Receiver<Option<NodeId>>,
    addresses: Addresses,
) {
    let targets = || {
        let primary = follow.borrow().clone();
        let Some(primary) =
            primary.filter(|primary| context.shared.pressure.suspects(&primary.name))
        else {
            return Vec::new();
        };
        let mut peers = addresses.borrow().0.clone();
        peers.retain(|peer| peer.name != name && peer.name != primary.name);
        peers
    };
    while follow.has_changed().is_ok() {
        sleep(PAUSE).await;
        let peers = targets();
        let outdated = async {
            while targets() == peers && follow.has_changed().is_ok() {
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            _ = join_all(peers.iter().map(|peer| keep_probing(&context, peer))) => {}
            () = outdated => {}
        }
    }
}

async fn keep_probing<O>(context: &PeerContext<O>, peer: &PeerAddress) {
    loop {
        if let Err(error) = probe(context, peer).await {
            tracing::debug!(peer = peer.name, %error, "cannot test the link to a follower");
        }
        sleep(PAUSE).await;
    }
}

/// Sends packets until the connection fails. If the peer vanishes, the socket's own timeout ends it.
async fn probe<O>(context: &PeerContext<O>, peer: &PeerAddress) -> Result<(), CloseReason> {
    let stream = connect(&Tcp, &peer.peer).await?;
    let pressure = &context.shared.pressure;
    let _measured = Endpoints::of(&stream).map(|endpoints| pressure.measure(&peer.name, endpoints));
    let stream = context.secure(stream, &peer.name).await?;
    let packet = wire::encode(&Message::Ack {
        epoch: Epoch(0),
        durable: Index(0),
    });
    let mut frames = FramedWrite::new(stream, connection::codec());
    loop {
        frames.send(packet.clone()).await?;
        sleep(Duration::from_millis(LOSS_PROBE_EVERY_MS)).await;
    }
}
