//! ZEO as an [`Interface`] of the node process: opens the store, and connects the client ports to
//! the server.

mod limits;
mod options;
mod ports;
mod socket;
mod tls;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use standby_interface::tls::Trust;
use standby_interface::{
    ConnectionLimits, ConnectionSlots, Interface, MachineError, ServeError, ServeParts, StateDir,
    TlsSource, warn_if_exposed,
};
use standby_store::disk::disk_space;
use standby_store::engine::FjallOptions;
use standby_store::scrub::Scrubbable;
use standby_zeo_store::limits::RECORD_COST_BYTES;
use standby_zeo_store::{Directory, HOT_KEYS_FROM, Reader, StoreOptions, ZeoState};
use tokio::signal::unix::{SignalKind, signal};

use crate::limits::CONNECTIONS_MAX;
use crate::{Access, Invalidations, Server, ServerParts};

use crate::shares::ZeoShares;
use limits::{FILES_PER_CONNECTION, HANDSHAKES_MAX, REDIRECT_BEFORE_EXIT_MS};
pub use options::{Recovery, ZeoOptions};
use ports::{Acceptor, PortTls};

/// The ZEO interface of a node.
pub struct Zeo {
    options: ZeoOptions,
    shares: ZeoShares,
    state_dir: PathBuf,
    blob_dir: PathBuf,
    reader: Reader,
    directory: Arc<Directory>,
    invalidations: Arc<Invalidations>,
    server: OnceLock<Server>,
    /// Whether a cluster node listens on its read-write port.
    listening: AtomicBool,
}

impl Interface for Zeo {
    const NAME: &'static str = "zeo";
    const ALPN: &'static [&'static [u8]] = &[];
    const ENGINE_HOLDS_STATE: bool = false;

    type Options = ZeoOptions;
    type Machine = ZeoState;

    fn open(options: &ZeoOptions, dir: &dyn StateDir) -> Result<(Self, ZeoState), MachineError> {
        let shares = ZeoShares::of(options.memory_limit);
        let directory = Directory::open(dir.path(), options.blob_dir.as_deref());
        let directory = Arc::new(directory.map_err(storage_error)?);
        let mut state = open_store(options, shares, dir, Arc::clone(&directory))?;
        let invalidations = Arc::new(Invalidations::within(
            shares.is_limited.then_some(shares.invalidations),
        ));
        state.set_observer(invalidations.clone());
        if !dir.keeps_leftovers() {
            let spawned = state.maintenance().spawn(dir.failure_handler());
            spawned.map_err(storage_error)?;
        }
        let reader = state.reader();
        tracing::info!(
            last_transaction = %reader.last_tid(),
            memory_limit_bytes = shares.limit,
            "opened the object store"
        );
        let zeo = Self {
            options: options.clone(),
            shares,
            state_dir: dir.path().to_owned(),
            blob_dir: Directory::blobs_path(dir.path(), options.blob_dir.as_deref()),
            reader,
            directory,
            invalidations,
            server: OnceLock::new(),
            listening: AtomicBool::new(false),
        };
        Ok((zeo, state))
    }

    fn serve(
        self: Arc<Self>,
        parts: ServeParts<()>,
    ) -> Result<impl Future<Output = Result<(), ServeError>> + Send + 'static, ServeError> {
        let (config, trust) = match self.standalone_tls()? {
            // A standalone server never reloads its files, so no certificate loses its trust.
            Some(config) => (Some(config), Trust::default()),
            None => (parts.tls, parts.host.client_trust()),
        };
        let tls = config.map(|config| PortTls { config, trust });
        let port = parts.client_port;
        let read_only_port = parts.read_only_port;
        if parts.standalone && tls.is_none() {
            [&port]
                .into_iter()
                .chain(&read_only_port)
                .for_each(warn_if_exposed);
        }
        let role = parts.replication.role();
        // This comes before the log file is opened, so that no rotation is missed.
        let mut rotations = signal(SignalKind::user_defined2())?;
        let server = Server::new(ServerParts {
            options: self.options.server.clone(),
            reader: self.reader.clone(),
            invalidations: Arc::clone(&self.invalidations),
            replication: parts.replication,
            state_dir: self.state_dir.clone(),
            blob_dir: self.blob_dir.clone(),
            shares: self.shares,
            registry: parts.registry,
        })?;
        let server = self.server.get_or_init(|| server).clone();
        let slots = ConnectionSlots::new(ConnectionLimits {
            // The server refuses clients beyond its own maximum.
            max: CONNECTIONS_MAX + HANDSHAKES_MAX,
            files_each: FILES_PER_CONNECTION,
            memory_limit: self.options.memory_limit,
        });
        let acceptor = |access| Acceptor {
            server: server.clone(),
            access,
            tls: tls.clone(),
            connections: slots.clone(),
            shares: self.shares,
            service_delay: parts.service_delay,
            bypasses: parts.bypasses.clone(),
            lockdown: parts.lockdown.clone(),
        };
        let writers = acceptor(Access::ReadWrite);
        let readers = acceptor(Access::ReadOnly);
        // A standalone node is always primary, so its port is open once the start is logged.
        let always_open = parts.standalone.then(|| port.listen()).transpose()?;
        let read_only = read_only_port.map(|port| port.listen()).transpose()?;
        let shutdown = parts.shutdown;
        let host = parts.host;
        Ok(async move {
            let read_write = async {
                let Some(listener) = &always_open else {
                    return writers
                        .serve_while_primary(&port, role, &self.listening)
                        .await;
                };
                writers.serve(listener).await;
                Ok(())
            };
            let read_only = async {
                if let Some(listener) = &read_only {
                    readers.serve(listener).await;
                }
                Ok(())
            };
            let both = async { tokio::try_join!(read_write, read_only) };
            let accepting = async { shutdown.run_until_cancelled(both).await.transpose() };
            let tasks = async {
                let status = server.publish_status(|status| host.set_zeo_status(status));
                let reopening = async {
                    while rotations.recv().await.is_some() {
                        server.reopen_log();
                    }
                };
                tokio::join!(
                    server.run(shutdown.clone()),
                    shutdown.run_until_cancelled(reopening),
                    shutdown.run_until_cancelled(status)
                );
                Ok(())
            };
            tokio::try_join!(accepting, tasks)?;
            Ok(())
        })
    }

    fn files(&self) -> Vec<Box<dyn Scrubbable>> {
        self.reader.files(Arc::clone(&self.directory))
    }

    async fn quiesce(&self) {
        if let Some(server) = self.server.get() {
            server.quiesce().await;
        }
    }

    /// A former primary keeps redirecting clients briefly.
    async fn before_exit(&self) {
        if self.listening.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(REDIRECT_BEFORE_EXIT_MS)).await;
        }
    }
}

impl Zeo {
    /// The TLS configuration from the `--zeo-tls-*` flags.
    fn standalone_tls(&self) -> Result<Option<TlsSource>, String> {
        let options = &self.options;
        let (Some(certificate), Some(ca)) = (&options.tls_cert, &options.tls_ca) else {
            return Ok(None);
        };
        let config = tls::server_config(certificate, options.tls_key.as_deref(), ca);
        let configs = config.map_err(|error| error.to_string())?;
        Ok(Some(Arc::new(move |hello| configs.select(hello))))
    }
}

fn open_store(
    options: &ZeoOptions,
    shares: ZeoShares,
    dir: &dyn StateDir,
    files: Arc<Directory>,
) -> Result<ZeoState, MachineError> {
    let disk = disk_space(dir.path()).map_err(storage_error)?;
    let index = FjallOptions {
        cache_bytes: shares.index_cache,
        // fjall keeps a flushed memtable in memory until it seals the next one, so there are always two.
        memtable_bytes: shares.memtable / 2,
        ..FjallOptions::with_hot_keys_from(HOT_KEYS_FROM)
    };
    let index = dir.open_engine(&dir.path().join("index"), &index)?;
    let report_damage = dir.damage_handler();
    let store = StoreOptions {
        cache_bytes: shares.store_cache,
        record_bytes_max: shares.copied_record_max(),
        checkpoint_records: shares.checkpoint_records(),
        step_bytes: shares.checkpoint_records() as u64 * RECORD_COST_BYTES,
        file_bytes: StoreOptions::record_file_bytes(disk.total_bytes),
        fast_recovery: options.recovery == Recovery::Fast,
        on_damage: Some(Arc::new(move |damage| report_damage(damage))),
        is_only_copy: dir.is_only_copy(),
        keeps_leftovers: dir.keeps_leftovers(),
        ..StoreOptions::default()
    };
    ZeoState::open(index, files, store)
}

fn storage_error(error: std::io::Error) -> MachineError {
    MachineError::Storage(error.into())
}
