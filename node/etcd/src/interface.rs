//! etcd v3 as an [`Interface`] of the node process.

mod clients;
pub(crate) mod compaction;
mod import;
mod listen;
mod options;
mod quota;
pub(crate) mod retention;
mod startup;
mod times;
mod unpack;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use standby_interface::{Interface, KvHash, MachineError, ServeError, ServeParts, StateDir};
use standby_store::scrub::Scrubbable;

use crate::limits::{DEFAULT_QUOTA_BYTES, FORWARD_BEFORE_EXIT_MS};
use crate::memory::Memory;
use crate::pb::mirrorpb::Call;
use crate::server::{
    ALPN_PROTOCOLS, CloseSignals, EndpointTls, EtcdServer, HaPort, ServerOptions, SwitchoverProxy,
};
use crate::services::node::{MonotonicClock, Node, NodeParts};
use crate::state::{EtcdState, Outcome, ReadView, engine_options};
use crate::watch::WatchHub;

use clients::Clients;
use compaction::compact;
pub use listen::ListenOptions;
pub use options::{EtcdOptions, Quota};
use quota::watch_quota;
pub use retention::{CompactionMode, CompactionOptions};
use startup::{await_ready, log_when_ready};
pub use unpack::is_snapshot;

/// The etcd interface of a node.
pub struct Etcd {
    options: EtcdOptions,
    /// The state's directory, which also holds its times and a snapshot that is being unpacked.
    dir: PathBuf,
    view: ReadView,
    hub: WatchHub,
    /// Forwards client requests to the next primary.
    proxy: SwitchoverProxy,
    /// The signals of the HA port's connections.
    ha_signals: CloseSignals,
    /// Set once clients are served.
    node: OnceLock<Node>,
}

impl Etcd {
    /// The quota that `state` will have after importing a file of `file_bytes`.
    #[must_use]
    pub fn import_quota_bytes(&self, state: &EtcdState, file_bytes: u64) -> Option<u64> {
        // A downloaded file is on the same disk, but only until it is imported.
        let disk_bytes = state.disk_capacity().saturating_add(file_bytes);
        match self.options.quota_backend_bytes?.bytes(disk_bytes) {
            0 => Some(DEFAULT_QUOTA_BYTES),
            bytes => Some(bytes),
        }
    }
}

impl Interface for Etcd {
    const NAME: &'static str = "etcd";
    const ALPN: &'static [&'static [u8]] = &ALPN_PROTOCOLS;
    const ENGINE_HOLDS_STATE: bool = true;

    type Options = EtcdOptions;
    type Machine = EtcdState;

    fn open(options: &EtcdOptions, dir: &dyn StateDir) -> Result<(Self, EtcdState), MachineError> {
        let memory = Memory::new(options.memory_limit);
        let engine_options = memory.size_engine(&engine_options());
        let engine = dir.open_engine(dir.path(), &engine_options)?;
        let mut state = EtcdState::open_within(engine, memory)?;
        if options.tenant_quota_bytes.is_some() {
            state.count_tenants()?;
        }
        let view = state.view();
        times::load(&view, dir.path());
        let hub = WatchHub::new(view.current_revision());
        hub.limit(view.memory());
        state.set_event_sink(Arc::new(hub.clone()));
        let etcd = Self {
            options: options.clone(),
            dir: dir.path().to_owned(),
            view,
            hub,
            proxy: SwitchoverProxy::default(),
            ha_signals: CloseSignals::default(),
            node: OnceLock::new(),
        };
        Ok((etcd, state))
    }

    fn import(
        &self,
        state: &mut EtcdState,
        file: &Path,
        check_hash: bool,
    ) -> Result<(), MachineError> {
        let file_bytes = file.metadata().map_or(0, |metadata| metadata.len());
        let quota_bytes = self.import_quota_bytes(state, file_bytes);
        import::import(state, file, &self.dir, check_hash, quota_bytes)
    }

    fn serve(
        self: Arc<Self>,
        parts: ServeParts<Outcome>,
    ) -> Result<impl Future<Output = Result<(), ServeError>> + Send + 'static, ServeError> {
        let listen = &self.options.listen;
        let host = Arc::clone(&parts.host);
        let tls = parts.tls.map(|config| EndpointTls {
            config,
            trust: host.client_trust(),
            identify: Arc::new(move |chain| host.identify(chain)),
            allows_plaintext: false,
        });
        let (reserved, endpoints) =
            listen.open(parts.client_port, tls.as_ref(), parts.standalone)?;
        let replication = parts.replication;
        let host = parts.host;
        let ha_port = parts.ha_port.map(|port| HaPort {
            port,
            member_ports: parts.member_ports,
            tls,
            host: Arc::clone(&host),
            close_signals: self.ha_signals.clone(),
            service_delay: parts.service_delay,
        });
        let role = replication.role();
        let ready = parts.standalone.then(|| {
            let applied = || {
                let log = Arc::clone(&replication);
                async move { log.read_barrier().await }
            };
            tokio::spawn(log_when_ready(role.clone(), applied()));
            await_ready(role.clone(), applied())
        });
        let quota = self.options.quota_backend_bytes;
        let node_parts = NodeParts {
            replication,
            view: self.view.clone(),
            quota_backend_bytes: quota.map(|quota| quota.bytes(host.disk_bytes())),
            clock: Arc::new(MonotonicClock::start()),
        };
        let mut auth = self.options.auth.clone();
        auth.site_secrets = host.site_secrets();
        auth.declared_users = host.declared_users();
        let node = Node::new(node_parts, self.options.request_limits(), &auth);
        node.check_root_password_file()?;
        self.node.get_or_init(|| node.clone());
        let memory = self.view.memory().clone();
        standby_interface::observe_memory(move |bytes| memory.record_sample(bytes));
        let follows_disk = quota == Some(Quota::HalfDisk);
        tokio::spawn(watch_quota(node.clone(), Arc::clone(&host), follows_disk));
        let retention = self.options.retention(parts.standalone);
        tokio::spawn(compact(node.clone(), retention));
        tokio::spawn(times::keep_saved(self.view.clone(), self.dir.clone()));
        let options = ServerOptions {
            watch_progress_interval_ms: self.options.watch_progress_interval_ms,
            registry: parts.registry,
            proxy: self.proxy.clone(),
            departures: parts.departures,
            bypasses: parts.bypasses,
            lockdown: parts.lockdown,
            max_concurrent_streams: listen.max_concurrent_streams,
            without_gateway: listen.enable_grpc_gateway == Some(false),
        };
        let server = EtcdServer::new(node, self.hub.clone(), options);
        let clients = Clients {
            server: server.clone(),
            role,
            host,
            service_delay: parts.service_delay,
        };
        tokio::spawn(clients.run());
        let shutdown = parts.shutdown;
        Ok(async move {
            if let Some(ready) = ready {
                shutdown.run_until_cancelled(ready).await;
            }
            let result = server.serve(endpoints, ha_port, shutdown).await;
            drop(reserved);
            times::save_at_exit(&self.view, &self.dir).await;
            result
        })
    }

    fn files(&self) -> Vec<Box<dyn Scrubbable>> {
        Vec::from_iter(self.view.files())
    }

    fn revision(&self) -> Option<i64> {
        Some(self.view.current_revision())
    }

    fn hash(
        &self,
        revision: i64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<KvHash, MachineError> {
        let hashed = self.view.hash_kv_paced(revision, pace);
        let hashed = hashed.map_err(|error| MachineError::Storage(error.into()))?;
        Ok(KvHash {
            compacted: hashed.compact_revision,
            hash: hashed.hash,
        })
    }

    fn is_mirroring(&self) -> bool {
        self.view.is_mirroring()
    }

    fn has_space_for(&self, payload: &Bytes, free_bytes: u64) -> bool {
        let command = crate::command::decode(payload.clone()).ok();
        let tombstones = command.and_then(|command| self.view.tombstones(&command, || free_bytes));
        tombstones.is_none_or(|tombstones| tombstones.fit_beside(0))
    }

    async fn mirror(&self, call: Bytes) -> Option<Bytes> {
        let reply = self.node.get()?.mirror(Call::decode(call).ok()?).await;
        Some(reply.encode_to_vec().into())
    }

    fn hold_requests(&self) {
        self.proxy.hold();
    }

    /// A node that is forwarding requests keeps doing so briefly.
    async fn before_exit(&self) {
        if self.proxy.is_active() || self.ha_signals.has_connections() {
            tokio::time::sleep(Duration::from_millis(FORWARD_BEFORE_EXIT_MS)).await;
        }
    }
}
