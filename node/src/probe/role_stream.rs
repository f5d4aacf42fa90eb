//! Reports the node's role to relays. [`standby_relay::report`] describes the protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use standby_core::ClusterId;
use standby_interface::{
    Bypasses, Departure, Departures, KnownRelay, Role, RoleInfo, Slot, StarvedRelay,
};
use standby_relay::limits::{GRADUAL_STOP_MS, NODES_MAX};
use standby_relay::report::{GRADUALLY, MEASURE, Report, STARVED, STOPPING, WANTS_BYPASS};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::read_delay::ReadDelay;
use crate::limits::{PROBE_CONNECTION_MS, ROLE_STREAMS_FILES_DIVISOR, ROLE_STREAMS_MAX};
use crate::peers::dialer::Addresses;
use crate::pressure::Crowd;

/// What a node's reports are made from.
pub struct ReportSources {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// The ID of this run of the process.
    pub run: String,
    /// The node's role.
    pub role: watch::Receiver<RoleInfo>,
    /// The addresses of the cluster's candidates.
    pub addresses: Addresses,
    /// The port for read-write clients.
    pub client_port: Option<u16>,
    /// The port that forwards requests to the primary.
    pub forwarding_port: Option<u16>,
    /// The port for read-only clients.
    pub read_port: Option<u16>,
    /// Returns one of the member ports, once they are open.
    pub member_port: Box<dyn Fn() -> Option<u16> + Send + Sync>,
    /// How long the requests on those ports wait.
    pub read_delay: Arc<ReadDelay>,
    /// Whether many clients are reconnecting.
    pub crowd: Arc<Crowd>,
    /// Whether the node may become primary.
    pub is_candidate: bool,
    /// Returns whether the node has data to serve.
    pub is_readable: Box<dyn Fn() -> bool + Send + Sync>,
    /// Returns whether the node is a synchronous standby.
    pub is_synchronous: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Serves role streams.
pub struct RoleStreams {
    pub(super) sources: ReportSources,
    departures: Departures,
    bypasses: Bypasses,
    slots: Semaphore,
}

impl RoleStreams {
    /// Reports from `sources`. It names the relays that stop to `departures`, and all to `bypasses`.
    #[must_use]
    pub fn new(sources: ReportSources, departures: Departures, bypasses: Bypasses) -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let by_files = usize::try_from(files / ROLE_STREAMS_FILES_DIVISOR).unwrap_or(usize::MAX);
        Self {
            sources,
            departures,
            bypasses,
            slots: Semaphore::new(ROLE_STREAMS_MAX.min(by_files)),
        }
    }

    /// Serves a relay until it leaves or stops sending pings. Streams have their own slots, so that
    /// they cannot keep the kubelet out. Without a free one, the relay gets a single reply.
    pub(super) async fn serve(&self, mut stream: TcpStream, probe_slot: Slot) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut role = self.sources.role.clone();
        let limit = Duration::from_millis(PROBE_CONNECTION_MS);
        let relay = self.bypasses.add_relay(stream.peer_addr()?.ip());
        let Ok(_slot) = self.slots.try_acquire() else {
            return timeout(limit, self.report(&mut stream, &relay, &mut role))
                .await?
                .map(drop);
        };
        drop(probe_slot);
        while timeout(limit, self.report(&mut stream, &relay, &mut role)).await?? {}
        Ok(())
    }

    /// Sends a report at the next ping or change of role. Returns `false` if none will follow.
    async fn report(
        &self,
        stream: &mut TcpStream,
        relay: &KnownRelay,
        role: &mut watch::Receiver<RoleInfo>,
    ) -> io::Result<bool> {
        let mut pings = [0; 64];
        let (reply, is_open) = tokio::select! {
            biased;
            read = stream.read(&mut pings) => (true, read? > 0),
            changed = role.changed() => (false, changed.is_ok()),
        };
        if reply {
            let wants_bypass = pings.contains(&WANTS_BYPASS);
            relay.set_starved(
                pings
                    .contains(&STARVED)
                    .then_some(StarvedRelay { wants_bypass }),
            );
        }
        if pings.contains(&STOPPING) {
            let departure = if pings.contains(&GRADUALLY) {
                Departure::Gradual {
                    period_ms: GRADUAL_STOP_MS,
                }
            } else {
                Departure::Immediate
            };
            self.departures
                .announce(stream.peer_addr()?.ip(), departure);
        }
        if pings.contains(&MEASURE) && (self.sources.member_port)().is_some() {
            self.sources.read_delay.request();
        }
        if is_open {
            let report = self.describe(&role.borrow_and_update().clone(), relay, reply);
            let mut line = serde_json::to_vec(&report)?;
            line.push(b'\n');
            stream.write_all(&line).await?;
        }
        Ok(is_open)
    }

    fn describe(&self, info: &RoleInfo, relay: &KnownRelay, reply: bool) -> Report {
        let addresses = self.sources.addresses.borrow();
        let peers = addresses.0.iter();
        let peers = peers.filter_map(|node| node.peer.parse::<SocketAddr>().ok());
        let synchronous = (self.sources.is_synchronous)();
        let is_readable = (self.sources.is_readable)();
        Report {
            cluster: self.sources.cluster_id.0.clone(),
            run: self.sources.run.clone(),
            epoch: info.epoch.0,
            primary: matches!(info.role, Role::Primary | Role::PrimaryWaiting),
            nodes: peers.map(|peer| peer.ip()).take(NODES_MAX).collect(),
            client_port: self.sources.client_port,
            forwarding_port: self.sources.forwarding_port.filter(|_| is_readable),
            candidate: self.sources.is_candidate,
            synchronous,
            read_port: (self.sources.read_port).filter(|_| is_readable && !synchronous),
            follows: info.role == Role::Follower && info.primary_alive,
            member: (self.sources.member_port)()
                .filter(|_| !self.departures.is_exiting())
                .map(|port| self.sources.read_delay.report(port)),
            crowded: self.sources.crowd.is_present(),
            has_fallback: relay.has_fallback(),
            reply,
        }
    }
}

#[cfg(test)]
mod tests;
