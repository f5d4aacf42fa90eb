//! The node's flags that apply only to ZEO.

use std::path::PathBuf;

use standby_interface::{InterfaceOptions, ListenAddress};

use crate::ServerOptions;

/// The default read-write port, which is the one that ZEO's documentation uses.
const READ_WRITE_PORT: u16 = 8100;
/// The default read-only port.
const READ_ONLY_PORT: u16 = 8101;

/// The flags of the ZEO interface.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Options for --interface zeo")]
pub struct ZeoOptions {
    /// Listen address for read-only clients, which replicas serve too. Default: 0.0.0.0:8101. With
    /// --standalone, disabled unless given.
    #[arg(long, env = "STANDBY_READ_ONLY_LISTEN", value_name = "ADDRESS:PORT")]
    pub read_only_listen: Option<ListenAddress>,

    /// The node's memory limit in bytes, from `--memory-limit` or its cgroup.
    #[arg(skip)]
    pub memory_limit: Option<u64>,

    /// What this node receives when it is too far behind to catch up from the log.
    #[arg(long = "zeo-recovery", env = "STANDBY_ZEO_RECOVERY", value_enum, ignore_case = true,
          default_value_t = Recovery::Full)]
    pub recovery: Recovery,

    /// The flags of the server.
    #[command(flatten)]
    pub server: ServerOptions,

    /// Directory for blobs, in ZODB's bushy layout. Only with --standalone. Default: inside
    /// --data-dir.
    #[arg(
        long = "zeo-blob-dir",
        env = "STANDBY_ZEO_BLOB_DIR",
        value_name = "DIR"
    )]
    pub blob_dir: Option<PathBuf>,

    /// PEM file with the server's certificate, which enables TLS. Only with --standalone.
    #[arg(
        long = "zeo-tls-cert",
        env = "STANDBY_ZEO_TLS_CERT",
        value_name = "FILE",
        requires = "tls_ca"
    )]
    pub tls_cert: Option<PathBuf>,

    /// PEM file with the server's unencrypted key. Default: the certificate's file.
    #[arg(
        long = "zeo-tls-key",
        env = "STANDBY_ZEO_TLS_KEY",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    pub tls_key: Option<PathBuf>,

    /// PEM file, or a directory of them, that authenticates clients: CAs, the clients' own
    /// certificates, and revocation lists.
    #[arg(
        long = "zeo-tls-ca",
        env = "STANDBY_ZEO_TLS_CA",
        value_name = "FILE|DIR",
        requires = "tls_cert"
    )]
    pub tls_ca: Option<PathBuf>,
}

/// What a node receives in a resync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Recovery {
    /// Every missing transaction.
    #[default]
    Full,
    /// Only current revisions. The node then lacks the history in between.
    Fast,
}

impl InterfaceOptions for ZeoOptions {
    fn client_port(&self) -> u16 {
        READ_WRITE_PORT
    }

    fn read_only_address(&self, standalone: bool) -> Option<ListenAddress> {
        let default = ListenAddress::Tcp(([0, 0, 0, 0], READ_ONLY_PORT).into());
        let given = self.read_only_listen.clone();
        given.or((!standalone).then_some(default))
    }

    fn check(&self, standalone: bool) -> Result<(), String> {
        self.server.check(standalone)?;
        let refusal = if !standalone && self.blob_dir.is_some() {
            "--zeo-blob-dir requires --standalone"
        } else if !standalone && self.tls_cert.is_some() {
            "--zeo-tls-cert requires --standalone; a cluster uses --tls-dir and --client-tls"
        } else if self.server.shared_blob_dir && self.blob_dir.is_none() {
            "--zeo-shared-blob-dir requires --zeo-blob-dir"
        } else {
            return Ok(());
        };
        Err(refusal.to_owned())
    }
}
