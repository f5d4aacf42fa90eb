//! A client protocol, as the node process opens, serves and stops it.

use std::error::Error;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::Registry;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::ClientHello;
use standby_core::NodeId;
use standby_core::credentials::Credential;
use standby_store::engine::{Engine, FjallOptions};
use standby_store::scrub::Scrubbable;
use tokio_util::sync::CancellationToken;

use crate::bypasses::Bypasses;
use crate::departures::Departures;
use crate::lockdown::Lockdown;
use crate::machine::{MachineError, StateMachine};
use crate::port::{ListenAddress, Port, Stream};
use crate::site_secrets::SiteSecrets;
use crate::tls::Trust;
use crate::users::DeclaredUsers;
use crate::writer::OrderedReplication;

/// Why a server cannot start or continue. The process exits with it.
pub type ServeError = Box<dyn Error + Send + Sync>;

/// Returns the TLS configuration for each new connection, so that rotated certificates take effect.
pub type TlsSource = Arc<dyn Fn(&ClientHello<'_>) -> Arc<ServerConfig> + Send + Sync>;

/// Reports damage found in the state at run time. It does not return if the state can be rebuilt:
/// the process exits, and the next start quarantines the state.
pub type DamageHandler = Arc<dyn Fn(&dyn Error) + Send + Sync>;

/// The outcome type of an interface's state machine.
pub type OutcomeOf<I> = <<I as Interface>::Machine as StateMachine>::Outcome;

/// A client protocol: a state machine, and a server in front of it.
pub trait Interface: Sized + Send + Sync + 'static {
    /// The value of `--interface`, which is also recorded on the volume.
    const NAME: &'static str;
    /// The ALPN protocols that the client ports offer.
    const ALPN: &'static [&'static [u8]];
    /// Whether the state is one engine and no other files, so that any prefix of its batches is valid.
    const ENGINE_HOLDS_STATE: bool;

    /// The flags that only this interface takes.
    type Options: InterfaceOptions;
    /// The state that is built from the log.
    type Machine: StateMachine;

    /// Opens the state, creating it if the directory is empty. [`MachineError::Undecodable`] or a
    /// corrupt engine gets the directory quarantined, so nothing in it may stay open after an error.
    fn open(
        options: &Self::Options,
        dir: &dyn StateDir,
    ) -> Result<(Self, Self::Machine), MachineError>;

    /// Fills the empty `machine` from a snapshot file of the protocol's original server.
    /// [`StateMachine::rebase`] follows. [`MachineError::Undecodable`] says why the file is refused.
    fn import(
        &self,
        _machine: &mut Self::Machine,
        _file: &Path,
        _check_hash: bool,
    ) -> Result<(), MachineError> {
        let reason = format!("the interface {} cannot import a snapshot", Self::NAME);
        Err(MachineError::Storage(reason.into()))
    }

    /// Starts listening, and returns the future that serves clients until
    /// [`ServeParts::shutdown`]. Called once, on the server runtime.
    fn serve(
        self: Arc<Self>,
        parts: ServeParts<OutcomeOf<Self>>,
    ) -> Result<impl Future<Output = Result<(), ServeError>> + Send + 'static, ServeError>;

    /// The state's files for a scrub, in an order that never changes.
    fn files(&self) -> Vec<Box<dyn Scrubbable>>;

    /// The applied revision, if the state has a hash that nodes can compare.
    fn revision(&self) -> Option<i64> {
        None
    }

    /// Hashes the history up to an applied revision. `pace` gets the size of each record, and
    /// returns whether to continue.
    fn hash(
        &self,
        _revision: i64,
        _pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<KvHash, MachineError> {
        Err(MachineError::Storage("the state has no hash".into()))
    }

    /// Whether the state follows another server, and so refuses clients' writes. Must not block.
    fn is_mirroring(&self) -> bool {
        false
    }

    /// Whether a nearly full disk with `free_bytes` can take a forwarded command that frees space.
    fn has_space_for(&self, _payload: &Bytes, _free_bytes: u64) -> bool {
        true
    }

    /// Answers an encoded call of a mirror, on the server runtime. `None` closes its connection.
    fn mirror(&self, _call: Bytes) -> impl Future<Output = Option<Bytes>> + Send {
        async { None }
    }

    /// Finishes the work in progress before the primary steps down. The caller stops waiting after
    /// a few tens of milliseconds.
    fn quiesce(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Called on the driver thread at the moment of stepping down, before the last queued commands
    /// are written. Must not block.
    fn hold_requests(&self) {}

    /// Delays a graceful shutdown for as long as clients still depend on this node.
    fn before_exit(&self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// A hash that is the same on all nodes with the same compacted revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The compacted revision.
    pub compacted: i64,
    /// The hash.
    pub hash: u32,
}

/// What the node's configuration needs from an interface's flags.
pub trait InterfaceOptions {
    /// The default port of `--client-listen`.
    fn client_port(&self) -> u16;

    /// The address of a second client port that serves reads only.
    fn read_only_address(&self, _standalone: bool) -> Option<ListenAddress> {
        None
    }

    /// Validates what clap cannot check. The error names the flag.
    fn check(&self, _standalone: bool) -> Result<(), String> {
        Ok(())
    }
}

/// The directory that an interface fills with its state. The node only renames and removes it.
pub trait StateDir {
    /// The directory's path. It may not exist yet.
    fn path(&self) -> &Path;

    /// Opens an engine at or below [`StateDir::path`]. It reports damage by itself.
    fn open_engine(
        &self,
        path: &Path,
        options: &FjallOptions,
    ) -> Result<Arc<dyn Engine>, MachineError>;

    /// The handler for damage in files other than the engine's.
    fn damage_handler(&self) -> DamageHandler;

    /// Whether this is the only copy of the state. It must then open even if it is partly damaged.
    fn is_only_copy(&self) -> bool;

    /// Whether the state is opened only to be read. What was written after its last checkpoint must
    /// then stay, because the log may not have it.
    fn keeps_leftovers(&self) -> bool;

    /// Returns a function that exits the process, for the failure of a background thread.
    fn failure_handler(&self) -> Box<dyn Fn(MachineError) + Send + Sync>;
}

/// What the node hands to a server.
pub struct ServeParts<O> {
    /// The replicated log.
    pub replication: Arc<dyn OrderedReplication<O>>,
    /// The node's disk and its connections to other nodes.
    pub host: Arc<dyn Host>,
    /// The port of `--client-listen`.
    pub client_port: Port,
    /// The port of [`InterfaceOptions::read_only_address`].
    pub read_only_port: Option<Port>,
    /// The port of `--ha-listen`, which serves every request in any role.
    pub ha_port: Option<Port>,
    /// The ports of `--member-listen`, which do the same.
    pub member_ports: Vec<Port>,
    /// The TLS configuration, unless the client ports are plaintext.
    pub tls: Option<TlsSource>,
    /// The registry that `/metrics` exposes.
    pub registry: Registry,
    /// Whether this is a single unreplicated node.
    pub standalone: bool,
    /// The relays whose clients should reconnect.
    pub departures: Departures,
    /// The clients that should reconnect because they bypass a relay.
    pub bypasses: Bypasses,
    /// Whether clients may connect at all.
    pub lockdown: Lockdown,
    /// How much longer than usual a change to a Service may take to reach the clients' hosts.
    pub service_delay: Duration,
    /// Canceled when the server must close its connections and return.
    pub shutdown: CancellationToken,
}

/// The future returned by [`Host::connect`].
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send + 'a>>;

/// Who a client is, by its certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The subject's common name, if the node is configured to take it as a user name.
    pub common_name: Option<String>,
    /// Whether the client is another node of the cluster.
    pub is_node: bool,
    /// Set if the certificate is a declared user's, and so must never have full access.
    pub credential: Option<Credential>,
}

/// What a ZEO server reports to the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZeoStatus {
    /// An import is in progress, so no pack runs.
    pub importing: bool,
    /// Why this process's last pack failed, if it did.
    pub pack_failure: Option<String>,
    /// How far the last transaction ID is ahead of the clock; zero within the tolerance.
    pub tid_ahead_seconds: u64,
}

/// What the etcd or ZEO interface publishes to the node.
#[derive(Debug, Default)]
pub struct InterfaceShared {
    /// The state has reached its quota. Writes are refused until keys are deleted and compacted.
    pub quota_reached: AtomicBool,
    /// How much of a quota that follows the disk's size the state takes.
    pub quota_used_percent: AtomicU32,
    /// A tenant has reached its own quota.
    pub tenant_full: AtomicBool,
    /// A tenant counts as full because memory is short.
    pub tenant_lacks_memory: AtomicBool,
    /// What a ZEO server last published.
    pub zeo: Mutex<Option<ZeoStatus>>,
    /// The port that forwards requests is served.
    pub forwards: AtomicBool,
}

/// Services of the node process other than replication.
pub trait Host: Send + Sync + 'static {
    /// The size of the volume's disk at the last poll.
    fn disk_bytes(&self) -> u64;

    /// The values that the node reports for the interface.
    fn shared(&self) -> &InterfaceShared;

    /// Publishes the memory that the state takes, the lowest memory limit at which it would fit, and
    /// whether writes are refused because of it. Returns the previous value of `full`.
    fn set_memory(&self, state_bytes: u64, needed_limit_bytes: u64, full: bool) -> bool;

    /// Publishes the status of a ZEO server.
    fn set_zeo_status(&self, status: ZeoStatus) {
        *self.shared().zeo.lock() = Some(status);
    }

    /// Who has `chain`, which a handshake on a client port has verified.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> ClientIdentity;

    /// The registry that closes a client connection once its certificate is no longer trusted.
    fn client_trust(&self) -> Trust;

    /// The secrets that only this site's nodes know.
    fn site_secrets(&self) -> SiteSecrets;

    /// The users that the operator declares.
    fn declared_users(&self) -> DeclaredUsers;

    /// Connects to another node's client port, with TLS if that node uses it.
    fn connect<'a>(&'a self, node: &'a NodeId) -> Connecting<'a>;
}

/// Warns if clients beyond this host can reach `port`, which has no TLS.
pub fn warn_if_exposed(port: &Port) {
    let address = port.address();
    if !address.is_local() {
        tracing::warn!(%address, "serving without TLS: anyone who can reach this address has access to the data");
    }
}
