//! Fake replication without replicas or a log: one thread applies proposals immediately.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

use bytes::Bytes;
use standby_core::{ClusterId, Entry, Epoch, Index, NodeId, Position};
use standby_interface::{
    MemberInfo, Replication, ReplicationError, ReplicationFuture, Role, RoleInfo, StateMachine,
    StatusInfo,
};
use tokio::sync::{oneshot, watch};

/// Maximum number of proposals applied together.
const GROUP: usize = 256;

struct Proposal<O> {
    payload: Bytes,
    applied: oneshot::Sender<(Position, O)>,
}

/// A single-node cluster. It is primary unless a test changes its role.
pub struct LocalReplication<O> {
    proposals: mpsc::SyncSender<Proposal<O>>,
    role: watch::Sender<RoleInfo>,
    index: Arc<AtomicU64>,
    node: NodeId,
    /// The disk state reported to the server.
    pub disk_full: AtomicBool,
}

impl<O: Send + 'static> LocalReplication<O> {
    /// Starts an apply thread for `machine`. It exits when this value is dropped.
    pub fn start<M: StateMachine<Outcome = O>>(mut machine: M) -> Self {
        let node = NodeId::new("local-1", "0123456789abcdef");
        let epoch = Epoch(1);
        let (role, _) = watch::channel(RoleInfo {
            role: Role::Primary,
            epoch,
            primary: Some(node.clone()),
            primary_alive: true,
        });
        let opening = Entry::open(Position::new(epoch, machine.applied().index.next()));
        machine.apply(&[opening]).expect("apply the opening entry");
        let index = Arc::new(AtomicU64::new(machine.applied().index.0));
        let (proposals, receiver) = mpsc::sync_channel(4 * GROUP);
        let applied = Arc::clone(&index);
        std::thread::spawn(move || apply_all(machine, epoch, &receiver, &applied));
        Self {
            proposals,
            role,
            index,
            node,
            disk_full: AtomicBool::new(false),
        }
    }

    /// Changes the role reported to the server.
    pub fn set_role(&self, role: Role, primary_alive: bool) {
        self.role.send_modify(|info| {
            info.role = role;
            info.primary_alive = primary_alive;
        });
    }
}

fn apply_all<M: StateMachine>(
    mut machine: M,
    epoch: Epoch,
    proposals: &mpsc::Receiver<Proposal<M::Outcome>>,
    applied: &AtomicU64,
) {
    while let Ok(first) = proposals.recv() {
        let group: Vec<_> = std::iter::once(first)
            .chain(proposals.try_iter().take(GROUP - 1))
            .collect();
        let mut index = machine.applied().index;
        let entries: Vec<Entry> = group
            .iter()
            .map(|proposal| {
                index = index.next();
                Entry::data(Position::new(epoch, index), proposal.payload.clone())
            })
            .collect();
        let mut outcomes = Vec::new();
        while outcomes.len() < entries.len() {
            let applied = machine.apply(&entries[outcomes.len()..]);
            outcomes.extend(applied.expect("apply the proposed entries"));
        }
        applied.store(index.0, Ordering::Release);
        for ((proposal, entry), outcome) in group.into_iter().zip(&entries).zip(outcomes) {
            // The client may have timed out.
            let _ = proposal.applied.send((entry.position, outcome));
        }
    }
}

impl<O: Send + 'static> Replication<O> for LocalReplication<O> {
    fn propose(&self, payload: Bytes, _: bool) -> ReplicationFuture<'_, (Position, O)> {
        let (applied, outcome) = oneshot::channel();
        let sent = self.proposals.try_send(Proposal { payload, applied });
        Box::pin(async move {
            sent.map_err(|_| ReplicationError::Overloaded)?;
            outcome.await.map_err(|_| ReplicationError::ShuttingDown)
        })
    }

    fn read_barrier(&self) -> ReplicationFuture<'_, ()> {
        let primary = self.role.borrow().role == Role::Primary;
        Box::pin(std::future::ready(if primary {
            Ok(())
        } else {
            Err(ReplicationError::NotPrimary)
        }))
    }

    fn move_primary(&self, name: String) -> ReplicationFuture<'_, ()> {
        let status = ReplicationError::NotSynchronous { name };
        Box::pin(std::future::ready(Err(status)))
    }

    fn role(&self) -> watch::Receiver<RoleInfo> {
        self.role.subscribe()
    }

    fn status(&self) -> StatusInfo {
        let epoch = self.role.borrow().epoch;
        let last = Position::new(epoch, Index(self.index.load(Ordering::Acquire)));
        StatusInfo {
            cluster_id: ClusterId("local".to_owned()),
            node: self.node.clone(),
            last,
            commit: last,
            members: vec![MemberInfo {
                name: self.node.name.clone(),
                primary: true,
                synchronous: false,
                ha_url: String::new(),
                peer_url: String::new(),
                client_url: "http://localhost:2379".to_owned(),
            }],
            disk_full: self.disk_full.load(Ordering::Relaxed),
        }
    }
}
