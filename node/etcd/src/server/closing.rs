//! Decides when the node ends a client's connection, and how.
//!
//! Every orderly close takes one path. A GOAWAY comes first, so that the client makes its next calls
//! on a new connection. Then the watch and keep-alive streams end, in a way that lets clients resume
//! them. The socket closes once the other calls have finished.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Version;
use standby_core::route::Route;
use standby_interface::{Bypasses, Departures, Limit, Lockdown, MemberInfo};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::connections::Generation;
use super::{Peer, not_primary, rebalance};
use crate::call;
use crate::services::guard::Guard;

/// Why the node asks a client to reconnect.
#[derive(Clone, Copy, Debug)]
enum Reason {
    /// The node needs the connection's memory.
    Memory(Limit),
    /// A new connection needs the slot of this idle one.
    Idle,
    /// The node has lost its role, or is shutting down.
    PortClosing,
    /// The client's relay is stopping, or has a better node for it.
    RelayLeaving,
    /// The node is about to stop, and the client is connected to the other members too.
    MemberLeaving,
    /// The client bypasses its relay, and can have a better route.
    Bypass,
    /// The client has sent this follower a request for the primary.
    NotPrimary,
    /// This node has become the primary, and the client should use a follower.
    Rebalance,
    /// No client may connect.
    Lockdown,
}

/// The signals that concern all connections of a port. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct PortSignals {
    /// Asks the clients that named none of these members to reconnect.
    pub rebalance: watch::Sender<Vec<MemberInfo>>,
    pub departures: Departures,
    /// Whether its clients are connected to other nodes too, and so can leave before this node exits.
    pub serves_member_ports: bool,
    pub bypasses: Bypasses,
    pub lockdown: Lockdown,
    /// Tells when a client's certificate is withdrawn.
    pub guard: Option<Arc<Guard>>,
}

/// All that can end one connection.
pub(super) struct Closing<'a> {
    pub port: &'a PortSignals,
    pub generation: &'a Generation,
    pub connection: &'a call::Connection,
    pub address: Option<SocketAddr>,
    pub peer: Option<&'a Peer>,
    /// Canceled when a new connection needs this one's slot.
    pub eviction: CancellationToken,
    /// The name that the client gave to TLS, or else in its first request.
    pub route: &'a OnceLock<Route>,
    /// The HTTP version of its first request.
    pub version: &'a OnceLock<Version>,
    /// Notified when a request is rejected because this node is not the primary.
    pub rejected: &'a Notify,
}

impl Closing<'_> {
    /// Serves `http` until it ends, or until the node closes it.
    pub async fn serve<C: Future<Output = Result<(), E>>, E>(
        &self,
        mut http: Pin<&mut C>,
        send_goaway: fn(Pin<&mut C>),
    ) -> Result<(), E> {
        let mut aborted = pin!(when_woken(self.must_abort()));
        let mut leaving = pin!(when_woken(self.must_leave()));
        let mut redirected = pin!(when_woken(self.should_redirect()));
        let mut is_redirected = false;
        loop {
            let (reason, keeps_streams) = tokio::select! {
                biased;
                end = http.as_mut() => return end,
                () = &mut aborted => return Ok(()),
                reason = &mut leaving => (reason, false),
                reason = &mut redirected, if !is_redirected => (reason, true),
            };
            if let Reason::Memory(limit) = reason {
                limit.record(self.address);
            }
            tracing::debug!(?reason, peer = ?self.address, "asking a client to reconnect");
            send_goaway(http.as_mut());
            if !keeps_streams {
                break;
            }
            is_redirected = true;
        }
        tokio::select! {
            // The GOAWAY must precede the end of the streams, or clients would resume them here.
            biased;
            end = http => end,
            () = aborted => Ok(()),
            () = self.connection.drain() => Ok(()),
        }
    }

    /// Resolves when new calls belong elsewhere. This node still serves the streams well, so they stay.
    async fn should_redirect(&self) -> Reason {
        // HTTP/1.1 has no graceful close.
        let can_move = || self.version.get() == Some(&Version::HTTP_2);
        let route = || self.route.get().filter(|_| can_move());
        tokio::select! {
            () = not_primary::reconnect_delay(self.rejected) => Reason::NotPrimary,
            () = rebalance::must_move(self.port.rebalance.subscribe(), route) => Reason::Rebalance,
        }
    }

    /// Resolves when the client must leave with its streams.
    async fn must_leave(&self) -> Reason {
        let port = self.port;
        let source = self.address.map(|address| address.ip());
        tokio::select! {
            &limit = self.connection.account.reconnect.wait() => Reason::Memory(limit),
            () = self.eviction.cancelled() => Reason::Idle,
            () = self.generation.closing.cancelled() => Reason::PortClosing,
            () = port.lockdown.begins() => Reason::Lockdown,
            _ = port.departures.of(source) => Reason::RelayLeaving,
            () = port.departures.of_node(), if port.serves_member_ports => Reason::MemberLeaving,
            () = port.bypasses.must_reconnect(|| self.route.get().map(Route::kind), source) => Reason::Bypass,
        }
    }

    /// Resolves when the socket must close, whatever is in flight.
    async fn must_abort(&self) {
        let evicted_unused = async {
            self.eviction.cancelled().await;
            // After a request over HTTP/1.1, the end of the response may still be unwritten.
            if self.connection.evictable_slot.get().is_some() {
                pending::<()>().await;
            }
        };
        let withdrawn = async {
            match (
                &self.port.guard,
                self.peer.filter(|peer| peer.is_declared()),
            ) {
                // Boxed, so that other connections do not keep its memory.
                (Some(guard), Some(peer)) => Box::pin(guard.withdrawal_of(peer)).await,
                _ => pending().await,
            }
        };
        tokio::select! {
            () = withdrawn => {}
            &limit = self.connection.account.abort.wait() => limit.record(self.address),
            () = evicted_unused => {}
            () = self.generation.closed.cancelled() => {}
        }
    }
}

/// Polling a signal takes a lock. This polls `signals` only after one has woken the task, and not for
/// every frame of the connection.
fn when_woken<T>(signals: impl Future<Output = T>) -> impl Future<Output = T> {
    let mut signals = FuturesUnordered::from_iter([signals]);
    async move { signals.select_next_some().await }
}
