//! The relay's flags.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};

use crate::address::Seed;
use crate::limits::{
    CONNECTIONS_DEFAULT, CONNECTIONS_UNLIMITED, HOLD_DEFAULT_MS, SHUTDOWN_DEFAULT_MS,
};

/// The relay's flags.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Listen address for clients: 127.0.0.1 in a sidecar, or 0.0.0.0 for all IPv4 and IPv6
    /// addresses.
    #[arg(long, env = "STANDBY_RELAY_LISTEN", value_name = "ADDRESS:PORT")]
    pub listen: SocketAddr,

    /// Listen address for read-only ZEO clients, which are relayed to a replica, or else to the
    /// primary. Disabled unless given.
    #[arg(long, env = "STANDBY_RELAY_READ_LISTEN", value_name = "ADDRESS:PORT")]
    pub read_listen: Option<SocketAddr>,

    /// Listen address for ZEO clients, if the cluster may serve either interface. It leads to the
    /// same port of the primary. Once a node has named its port, the other interface's ports close.
    #[arg(long, env = "STANDBY_RELAY_ZEO_LISTEN", value_name = "ADDRESS:PORT")]
    pub zeo_listen: Option<SocketAddr>,

    /// Three listen addresses for etcd clients that list them all (comma-separated). Each leads to a
    /// different node, whatever its role. Disabled unless given.
    #[arg(
        long,
        env = "STANDBY_RELAY_MEMBER_LISTEN",
        value_name = "ADDRESS:PORT",
        value_delimiter = ','
    )]
    pub member_listen: Vec<SocketAddr>,

    /// The cluster's nodes and their client port, usually the headless Service NAME-nodes. Repeat
    /// the flag or use commas for several names or addresses. The probe port defaults to 2382.
    #[arg(
        long,
        env = "STANDBY_RELAY_NODES",
        value_name = "HOST:PORT[:PROBE_PORT]",
        value_delimiter = ',',
        required = true
    )]
    pub(crate) nodes: Vec<Seed>,

    /// A file with further nodes, one `IP:PORT[:PROBE_PORT]` on each line, for use while DNS is down.
    /// It may change or be missing.
    #[arg(long, env = "STANDBY_RELAY_NODES_FILE", value_name = "PATH")]
    pub nodes_file: Option<PathBuf>,

    /// Ignore nodes of any other cluster. By default, the ID is learned from the nodes.
    #[arg(long, env = "STANDBY_RELAY_CLUSTER_ID", value_name = "ID",
          value_parser = NonEmptyStringValueParser::new())]
    pub cluster_id: Option<String>,

    /// Listen address for /livez, /readyz and /metrics (plain HTTP). Disabled unless given.
    #[arg(long, env = "STANDBY_RELAY_PROBE_LISTEN", value_name = "ADDRESS:PORT")]
    pub probe_listen: Option<SocketAddr>,

    /// Maximum number of client connections, relayed or held. Further ones are reset.
    #[arg(long, env = "STANDBY_RELAY_MAX_CONNECTIONS", value_name = "COUNT",
          default_value_t = CONNECTIONS_DEFAULT, value_parser = value_parser!(u32).range(1..=i64::from(CONNECTIONS_UNLIMITED)))]
    pub max_connections: u32,

    /// How long a new connection waits for a primary before it is reset.
    #[arg(long, env = "STANDBY_RELAY_HOLD_TIMEOUT_MS", value_name = "MS",
          default_value_t = HOLD_DEFAULT_MS, value_parser = value_parser!(u32).range(1..))]
    pub hold_timeout_ms: u32,

    /// How long the relay keeps serving after SIGTERM while clients are connected.
    #[arg(long, env = "STANDBY_RELAY_SHUTDOWN_TIMEOUT_MS", value_name = "MS",
          default_value_t = SHUTDOWN_DEFAULT_MS)]
    pub shutdown_timeout_ms: u32,

    /// The process's memory limit in bytes.
    #[arg(skip)]
    pub memory_limit: Option<u64>,
}
