//! A server whose log applies commands at once, unless the test holds them back.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::Registry;
use standby_core::{Entry, Epoch, Index, NewHistory, Position};
use standby_interface::{
    OrderedReplication, Replication, ReplicationError, ReplicationFuture, ReserveUse, Role,
    RoleInfo, StateMachine, StatusInfo, Writer,
};
use standby_store::engine::MemoryEngine;
use standby_zeo::{Access, Invalidations, Server, ServerOptions, ServerParts};
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::{Directory, Reader, StoreOptions, ZeoState};
use standby_zeo_transfer::{Client, ClientError, ClientOptions};
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub struct Log {
    state: Mutex<ZeoState>,
    /// The commands that are held back; `None` if they are applied at once.
    held: watch::Sender<Option<Vec<Bytes>>>,
    role: watch::Sender<RoleInfo>,
    writer_closed: Mutex<CancellationToken>,
    pub disk_full: AtomicBool,
    pub free_bytes: AtomicU64,
}

impl Log {
    fn apply(&self, entry: impl FnOnce(Position) -> Entry) {
        let mut state = self.state.lock();
        let position = Position::new(Epoch(1), Index(state.applied().index.0 + 1));
        let entries = [entry(position)];
        // A large commit takes several steps.
        while state.apply(&entries).unwrap().is_empty() {}
    }

    pub fn hold(&self) {
        self.held.send_replace(Some(Vec::new()));
    }

    /// Waits until `count` commands are held back.
    pub async fn holds(&self, count: usize) {
        until(|| {
            self.held
                .borrow()
                .as_ref()
                .is_some_and(|held| held.len() >= count)
        })
        .await;
    }

    pub fn release(&self) {
        for payload in self.held.send_replace(None).unwrap() {
            self.apply(|position| Entry::data(position, payload));
        }
    }

    pub fn set_role(&self, role: Role) {
        self.writer_closed.lock().cancel();
        self.role.send_modify(|info| info.role = role);
    }

    /// Loses the held commands in a forced promotion.
    pub fn force_promotion(&self) {
        self.set_role(Role::Follower);
        self.held.send_replace(None);
        let history = NewHistory {
            epoch: Epoch(2),
            beyond: 10,
        };
        self.apply(|position| Entry::open_history(position, history));
        self.set_role(Role::Primary);
    }
}

struct Handle(Arc<Log>, CancellationToken);

impl Writer for Handle {
    fn submit(&self, payload: Bytes) -> Result<(), ReplicationError> {
        if self.1.is_cancelled() {
            return Err(ReplicationError::NotPrimary);
        }
        let queue = |held: &mut Option<Vec<Bytes>>| {
            held.as_mut()
                .map(|held| held.push(payload.clone()))
                .is_some()
        };
        if !self.0.held.send_if_modified(queue) {
            self.0.apply(|position| Entry::data(position, payload));
        }
        Ok(())
    }

    fn reserve(&self, needed_bytes: u64, _: ReserveUse) -> Result<(), ReplicationError> {
        if self.0.disk_full.load(Ordering::SeqCst)
            || needed_bytes > self.0.free_bytes.load(Ordering::SeqCst)
        {
            return Err(ReplicationError::DiskFull {
                free_bytes: 0,
                needed_bytes,
            });
        }
        Ok(())
    }

    fn bulk_capacity(&self, _: u64) -> ReplicationFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn flush(&self) -> ReplicationFuture<'_, ()> {
        Box::pin(async {
            let mut held = self.0.held.subscribe();
            let applied = held.wait_for(|held| held.as_ref().is_none_or(Vec::is_empty));
            self.1
                .run_until_cancelled(applied)
                .await
                .map(drop)
                .ok_or(ReplicationError::RoleLost)
        })
    }

    fn closed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.1.cancelled())
    }
}

impl Replication<()> for Handle {
    fn propose(&self, _: Bytes, _: bool) -> ReplicationFuture<'_, (Position, ())> {
        unreachable!("the server writes through a Writer")
    }

    fn read_barrier(&self) -> ReplicationFuture<'_, ()> {
        let primary = self.0.role.borrow().role == Role::Primary;
        Box::pin(async move { primary.then_some(()).ok_or(ReplicationError::NotPrimary) })
    }

    fn move_primary(&self, _: String) -> ReplicationFuture<'_, ()> {
        unreachable!("ZEO has no such call")
    }

    fn role(&self) -> watch::Receiver<RoleInfo> {
        self.0.role.subscribe()
    }

    fn status(&self) -> StatusInfo {
        unreachable!("ZEO has no such call")
    }
}

impl OrderedReplication<()> for Handle {
    fn writer(&self) -> Result<Arc<dyn Writer>, ReplicationError> {
        let closed = CancellationToken::new();
        std::mem::replace(&mut *self.0.writer_closed.lock(), closed.clone()).cancel();
        Ok(Arc::new(Self(Arc::clone(&self.0), closed)))
    }
}

pub struct Node {
    pub server: Server,
    pub log: Arc<Log>,
    pub reader: Reader,
    pub registry: Registry,
    pub dir: TempDir,
}

impl Node {
    pub fn start() -> Self {
        Self::with(ServerOptions::default())
    }

    pub fn with(options: ServerOptions) -> Self {
        Self::within(options, None)
    }

    pub fn within(options: ServerOptions, invalidation_bytes: Option<u64>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let files = Arc::new(Directory::open(dir.path(), None).unwrap());
        let engine = Arc::new(MemoryEngine::default());
        let mut state = ZeoState::open(engine, files, StoreOptions::default()).unwrap();
        let invalidations = Arc::new(Invalidations::within(invalidation_bytes));
        let reader = state.reader();
        state.set_observer(invalidations.clone());
        state
            .maintenance()
            .spawn(|error| eprintln!("maintenance: {error}"))
            .unwrap();
        let log = Arc::new(Log {
            state: Mutex::new(state),
            held: watch::Sender::new(None),
            role: watch::Sender::new(RoleInfo {
                role: Role::Primary,
                epoch: Epoch(1),
                primary: None,
                primary_alive: true,
            }),
            writer_closed: Mutex::default(),
            disk_full: AtomicBool::new(false),
            free_bytes: AtomicU64::new(u64::MAX),
        });
        let registry = Registry::new();
        let server = Server::new(ServerParts {
            options,
            reader: reader.clone(),
            invalidations,
            replication: Arc::new(Handle(Arc::clone(&log), CancellationToken::new())),
            state_dir: dir.path().to_owned(),
            blob_dir: dir.path().join("blobs"),
            shares: standby_zeo::ZeoShares::divide(64 << 20, true),
            registry: registry.clone(),
        })
        .unwrap();
        let running = server.clone();
        tokio::spawn(async move { running.run(CancellationToken::new()).await });
        Self {
            server,
            log,
            reader,
            registry,
            dir,
        }
    }

    pub fn cut_off(&self) {
        self.log.role.send_modify(|info| info.primary_alive = false);
    }

    pub fn socket(&self, access: Access) -> DuplexStream {
        let (client, accepted) = tokio::io::duplex(64 << 10);
        let server = self.server.clone();
        tokio::spawn(async move {
            let slot = standby_interface::Slots::new(1).acquire(None).await;
            server
                .serve_connection(accepted, access, "test".to_owned(), &slot, Arc::default())
                .await;
        });
        client
    }

    pub async fn connect(&self, access: Access, read_only: bool) -> Result<Client, ClientError> {
        Client::over(
            self.socket(access),
            &ClientOptions {
                read_only,
                ..ClientOptions::default()
            },
        )
        .await
    }

    pub async fn client(&self) -> Client {
        self.connect(Access::ReadWrite, false).await.unwrap()
    }

    pub fn staged_files(&self) -> usize {
        self.log.state.lock().checkpoint().unwrap();
        std::fs::read_dir(self.dir.path().join("stages"))
            .unwrap()
            .count()
    }
}

/// Waits for a condition that another task brings about.
pub async fn until(mut condition: impl FnMut() -> bool) {
    let polling = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), polling)
        .await
        .unwrap();
}

/// Waits until `count` votes are in the lock's queue.
pub async fn await_waiting(observer: &mut Client, count: i64) {
    for _ in 0..10_000 {
        let status = observer.call("server_status", ()).await.unwrap();
        if status.get("waiting") == Some(&Value::Int(count)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("the lock's queue never had {count} votes");
}

pub async fn data(client: &mut Client, oid: Oid) -> Option<Bytes> {
    client
        .load(oid)
        .await
        .unwrap()
        .map(|revision| revision.data)
}

/// A record of `class` ("module\nname") whose state is a list of references.
pub fn record(class: &str, references: &[Oid]) -> Vec<u8> {
    let mut pickle = [b"\x80\x03c", class.as_bytes(), b"\n.\x80\x03]"].concat();
    for oid in references {
        pickle.extend([b"C\x08", &oid.to_bytes()[..], b"Qa"].concat());
    }
    pickle.push(b'.');
    pickle
}

pub fn length(value: u8) -> Vec<u8> {
    [
        &b"\x80\x03cBTrees.Length\nLength\nq\x00.\x80\x03K"[..],
        &[value],
        b".",
    ]
    .concat()
}

/// The serials of the only conflict in a vote's reply.
pub fn conflict_serials(reply: &Value) -> (Tid, Tid) {
    let [conflict] = reply.as_slice().unwrap() else {
        panic!("expected one conflict, not {reply}");
    };
    let serials = conflict.get("serials").unwrap().as_slice().unwrap();
    (serials[0].as_tid().unwrap(), serials[1].as_tid().unwrap())
}
