//! Asks other nodes for a later view while the primary is unreachable, so that views spread without
//! an operator (V9). A primary that runs alone also asks while it has no operator contact, because
//! nothing else would inform it that it was replaced.
//!
//! Nodes are queried one at a time, round-robin. The primary of the stored view is skipped: the
//! dialer already connects to it, and it would treat the query as a follower's handshake.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use standby_core::replica::{Input, Status};
use standby_core::{ClusterId, Epoch, Hello, LogOutline, Message, NodeId, View};
use standby_interface::RoleInfo;
use standby_store::volume::PeerAddress;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{oneshot, watch};
use tokio_util::codec::Framed;

use super::PeerContext;
use super::connection::{self, CloseReason};
use super::dialer::{Addresses, connect};
use super::network::Dial;
use super::wire::{self, Extension, Packet};
use crate::limits::{VIEW_QUERY_AFTER_MS, VIEW_QUERY_EVERY_MS};
use crate::replication::Command;

/// The identity that queries are sent with.
#[derive(Clone, Debug)]
pub struct Querier {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// This node.
    pub node: NodeId,
}

/// Queries peers whenever the primary or the operator has been unreachable for a while. Runs until
/// the driver stops.
pub async fn run<O: Send + 'static, D: Dial>(
    context: Arc<PeerContext<O>>,
    network: D,
    querier: Querier,
    role: watch::Receiver<RoleInfo>,
    addresses: Addresses,
) {
    let pause = Duration::from_millis(VIEW_QUERY_EVERY_MS);
    let mut isolated_ms = 0;
    let mut round = 0;
    let mut contact = context.shared.last_operator_contact();
    while role.has_changed().is_ok() {
        tokio::time::sleep(pause).await;
        let before = std::mem::replace(&mut contact, context.shared.last_operator_contact());
        let answered = role.borrow().primary_alive;
        if answered && contact != before {
            isolated_ms = 0;
            continue;
        }
        isolated_ms += VIEW_QUERY_EVERY_MS;
        if isolated_ms < VIEW_QUERY_AFTER_MS {
            continue;
        }
        let known = addresses.borrow().0.clone();
        let query = querier.query_next(&context, &network, &known, round, answered);
        match tokio::time::timeout(pause, query).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "view query failed"),
            Err(_) => tracing::debug!("view query timed out"),
        }
        round += 1;
    }
}

/// Picks the next peer round-robin, skipping this node and the primary of its view.
fn next_peer(
    known: &[PeerAddress],
    me: &str,
    primary: Option<&str>,
    round: usize,
) -> Option<PeerAddress> {
    let others: Vec<_> = known
        .iter()
        .filter(|peer| peer.name != me && Some(peer.name.as_str()) != primary)
        .collect();
    let at = round.checked_rem(others.len())?;
    Some(others[at].clone())
}

impl Querier {
    async fn query_next<O: Send + 'static, D: Dial>(
        &self,
        context: &PeerContext<O>,
        network: &D,
        known: &[PeerAddress],
        round: usize,
        answered: bool,
    ) -> Result<(), CloseReason> {
        let (reply, status) = oneshot::channel();
        context.send(Command::Status(reply))?;
        let status = status.await?;
        let leads_alone = |view: &View| view.alone && view.primary == self.node;
        // The primary or standby that this node is in contact with would pass on a later view.
        if answered && !status.view.as_ref().is_some_and(leads_alone) {
            return Ok(());
        }
        let primary = status.view.as_ref().map(|view| view.primary.name.as_str());
        let Some(peer) = next_peer(known, &self.node.name, primary, round) else {
            return Ok(());
        };
        let own = status.view.as_ref().map_or(Epoch(0), |view| view.epoch);
        let stream = connect(network, &peer.peer).await?;
        let supports = Extension::Supports(context.shared.setup.capabilities.clone());
        let hello = wire::encode_extended(&Message::Hello(self.hello(status)), supports);
        let view = exchange(context.secure(stream, &peer.name).await?, hello).await?;
        if view.epoch > own {
            tracing::info!(from = peer.name, %view, "learned a later view from another node");
            let input = Input::View {
                view,
                await_nodes: std::collections::BTreeSet::new(),
                previous_stopped: false,
            };
            context.send(Command::Input(input))?;
        }
        Ok(())
    }

    /// A `Hello` with this node's view, which the peer may learn from too. The log is empty because
    /// no matching is wanted.
    fn hello(&self, status: Status) -> Hello {
        Hello {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            view: status.view,
            log: LogOutline::EMPTY,
            commit: status.commit,
            damaged: false,
            attempt: 0,
        }
    }
}

/// Sends the encoded `hello` and waits for the peer's view.
async fn exchange<S>(stream: S, hello: Bytes) -> Result<View, CloseReason>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut frames = Framed::new(stream, connection::codec());
    frames.send(hello).await?;
    while let Some(frame) = frames.next().await {
        if let Packet::Core(Message::ViewIs(view)) = wire::decode(frame?.freeze())? {
            return Ok(view);
        }
    }
    Err("the connection closed before a view was received".into())
}

#[cfg(test)]
mod tests;
