//! The node's implementation of [`Replication`].

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt as _;
use standby_core::forward::origin;
use standby_core::{ClusterId, Index, Micros, NodeId, Position, View};
use standby_interface::{
    MemberInfo, Replication, ReplicationError, ReplicationFuture, Role, RoleInfo, StatusInfo,
    rate_limited,
};
use standby_store::log::LogReader;
use standby_store::volume::PeerAddress;
use tokio::sync::{mpsc, oneshot, watch};

use super::admission::{check_disk_space, check_entry_size};
use super::pending::{ReadReply, Reply};
use super::{Clock, Command, Notification, Proposals, Shared};
use crate::limits::{
    APPLY_EAGERLY_MS, PROPOSAL_TIMEOUT_MS, PROPOSALS_IN_FLIGHT_BYTES, PROPOSALS_IN_FLIGHT_MAX,
    READ_TIMEOUT_MS, SWITCHOVER_REQUEST_MS,
};

/// The replication handle used by protocol servers.
pub struct NodeReplication<O> {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// This node.
    pub node: NodeId,
    /// The driver's inbox.
    pub driver: mpsc::UnboundedSender<Command>,
    /// Client commands queued for the driver.
    pub proposals: Arc<Proposals<O>>,
    /// State shared between threads.
    pub shared: Arc<Shared>,
    /// The process clock.
    pub clock: Clock,
    /// The current role.
    pub role: watch::Receiver<RoleInfo>,
    /// The current view.
    pub view: watch::Receiver<Option<View>>,
    /// The peers' addresses and the read-write URL.
    pub addresses: watch::Receiver<(Vec<PeerAddress>, String)>,
    /// Looks up log positions.
    pub log: LogReader,
}

/// Waits for a value from a channel, which closes only when the process exits.
async fn within<T, E>(
    after_ms: u64,
    received: impl Future<Output = Result<T, E>>,
) -> Result<T, ReplicationError> {
    match tokio::time::timeout(Duration::from_millis(after_ms), received).await {
        Ok(received) => received.map_err(|_| ReplicationError::ShuttingDown),
        Err(_) => Err(ReplicationError::Timeout { after_ms }),
    }
}

impl<O: Send + 'static> NodeReplication<O> {
    fn send(&self, command: Command) -> Result<(), ReplicationError> {
        self.driver
            .send(command)
            .map_err(|_| ReplicationError::ShuttingDown)
    }

    /// Admits a command and waits for its outcome. `queue` queues it, and returns whether the driver
    /// must be woken.
    fn submit<'a>(
        &'a self,
        entry_bytes: usize,
        frees_space: bool,
        queue: impl FnOnce(Reply<O>) -> bool + Send + 'a,
    ) -> ReplicationFuture<'a, (Position, O)> {
        let proposal = async move {
            check_entry_size(&self.shared, entry_bytes)?;
            if !frees_space {
                check_disk_space(&self.shared, None)?;
            }
            let clients = &self.shared.clients;
            let count = clients.waiting.fetch_add(1, Ordering::Relaxed);
            let total = clients
                .waiting_bytes
                .fetch_add(entry_bytes, Ordering::Relaxed);
            // A guard, because the caller may cancel the command.
            let _waiting = DropGuard::new(clients, move |clients| {
                clients.waiting.fetch_sub(1, Ordering::Relaxed);
                clients
                    .waiting_bytes
                    .fetch_sub(entry_bytes, Ordering::Relaxed);
            });
            if count >= PROPOSALS_IN_FLIGHT_MAX || total >= PROPOSALS_IN_FLIGHT_BYTES {
                return Err(ReplicationError::Overloaded);
            }
            let (reply, answer) = oneshot::channel();
            if queue(reply) {
                self.send(Command::Proposed)?;
            }
            within(PROPOSAL_TIMEOUT_MS, answer).await?
        };
        Box::pin(proposal.inspect_err(|_| self.shared.meters.proposals_failed.inc()))
    }

    /// Has the driver prove primacy for a read. Reads have a limit of their own, so that a backlog of
    /// writes refuses no read or lease keepalive, and reads take no place from writes.
    async fn read(&self, command: fn(ReadReply) -> Command) -> Result<(), ReplicationError> {
        let place = self.shared.clients.reads.0.try_acquire();
        let _place = place.map_err(|_| ReplicationError::Overloaded)?;
        let (reply, answer) = oneshot::channel();
        self.send(command(reply))?;
        within(READ_TIMEOUT_MS, answer).await?
    }

    async fn applied(&self, index: Index) -> Result<(), ReplicationError> {
        if self.shared.applied() >= index {
            return Ok(());
        }
        let until = self.clock.now().plus(Micros::from_millis(APPLY_EAGERLY_MS));
        self.shared
            .clients
            .applies_eagerly_until
            .store(until.0, Ordering::Relaxed);
        let mut applied = self.shared.watch_applied();
        let waited = applied.wait_for(|now| *now >= index);
        within(READ_TIMEOUT_MS, waited).await.map(drop)
    }

    /// Reports a client's switchover request to the operator, and waits until the primary changes
    /// or the request times out.
    async fn request_switchover(&self, name: String) -> Result<(), ReplicationError> {
        let Some(view) = self.view.borrow().clone() else {
            return Err(ReplicationError::NotPrimary);
        };
        if view.primary != self.node {
            return Err(ReplicationError::NotPrimary);
        }
        if view.primary.name == name {
            return Ok(());
        }
        if !view.synchronous.iter().any(|node| node.name == name) {
            return Err(ReplicationError::NotSynchronous { name });
        }
        rate_limited!(
            per & name,
            tracing::info!(to = name, "a client requested a switchover")
        );
        let wanted = &self.shared.clients.wants_switchover;
        *wanted.lock() = Some((view.epoch, name.clone()));
        let request = DropGuard::new((view.epoch, name.clone()), |request| {
            // A later request may have replaced this one.
            wanted.lock().take_if(|current| *current == request);
        });
        self.send(Command::Notification(Notification::ReportNow))?;
        let mut role = self.role.clone();
        let moved = role.wait_for(|info| {
            let primary = info.primary.as_ref();
            primary.is_some_and(|node| *node != self.node)
        });
        let moved = within(SWITCHOVER_REQUEST_MS, moved).await;
        drop(request);
        match &moved?.primary {
            Some(node) if node.name == name => Ok(()),
            _ => Err(ReplicationError::RoleLost),
        }
    }

    fn members(&self) -> Vec<MemberInfo> {
        let (peers, client_url) = self.addresses.borrow().clone();
        let primary = self.role.borrow().primary.clone();
        let view = self.view.borrow().clone();
        let standbys = view.map_or_default(|view| view.synchronous);
        let mut members: Vec<_> = peers
            .into_iter()
            .map(|peer| {
                let leads = primary
                    .as_ref()
                    .is_some_and(|primary| primary.name == peer.name);
                MemberInfo {
                    primary: leads,
                    synchronous: standbys.iter().any(|node| node.name == peer.name),
                    ha_url: peer.ha_url,
                    peer_url: format!("https://{}", peer.peer),
                    client_url: if leads {
                        client_url.clone()
                    } else {
                        peer.client_url
                    },
                    name: peer.name,
                }
            })
            .collect();
        if members.is_empty() {
            members.push(MemberInfo {
                name: self.node.name.clone(),
                primary: true,
                synchronous: false,
                ha_url: String::new(),
                peer_url: String::new(),
                client_url,
            });
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members
    }
}

impl<O: Send + 'static> Replication<O> for NodeReplication<O> {
    fn propose(&self, payload: Bytes, frees_space: bool) -> ReplicationFuture<'_, (Position, O)> {
        let entry_bytes = payload.len();
        let queue = move |reply| self.proposals.add((payload, reply));
        self.submit(entry_bytes, frees_space, queue)
    }

    fn propose_anywhere(
        &self,
        payload: Bytes,
        frees_space: bool,
    ) -> ReplicationFuture<'_, (Position, O)> {
        let entry_bytes = payload.len() + origin::BYTES;
        let queue = move |reply| self.proposals.add_forwarded((payload, reply), frees_space);
        self.submit(entry_bytes, frees_space, queue)
    }

    fn read_barrier(&self) -> ReplicationFuture<'_, ()> {
        Box::pin(async move {
            if let Some(index) = self.shared.leased_read(self.clock.now()) {
                return self.applied(index).await;
            }
            if matches!(self.role.borrow().role, Role::Follower | Role::Unassigned) {
                return Err(ReplicationError::NotPrimary);
            }
            self.read(Command::Read).await
        })
    }

    fn read_barrier_anywhere(&self) -> ReplicationFuture<'_, ()> {
        Box::pin(async move {
            match self.shared.leased_read(self.clock.now()) {
                Some(index) => self.applied(index).await,
                None => self.read(Command::ForwardRead).await,
            }
        })
    }

    fn move_primary(&self, name: String) -> ReplicationFuture<'_, ()> {
        Box::pin(self.request_switchover(name))
    }

    fn role(&self) -> watch::Receiver<RoleInfo> {
        self.role.clone()
    }

    fn status(&self) -> StatusInfo {
        let commit = self.shared.commit();
        let commit = self.log.position_of(commit);
        StatusInfo {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            last: self.log.last(),
            commit: commit.unwrap_or_else(|| self.log.base()),
            members: self.members(),
            disk_full: self.shared.disk.is_full.load(Ordering::Relaxed),
        }
    }
}
