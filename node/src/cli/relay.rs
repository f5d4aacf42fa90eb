//! The command `relay`: the process around [`standby_relay`].

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use clap::Args;
use rustix::process::{Resource, getrlimit};
use standby_interface::cgroup_memory_limit;
use standby_relay::limits::{
    CONNECTION_BYTES, CONNECTIONS_UNLIMITED, FILES_RESERVED, LOOKUP_THREADS_MAX, MEMBER_PORTS,
    MEMORY_MIN_BYTES,
};
use standby_relay::{Listeners, Options};
use tokio::net::TcpListener;

use crate::config::size_from;
use crate::logging::Logging;
use crate::pressure::RelayCounters;

/// The command's flags.
#[derive(Debug, Args)]
pub struct Flags {
    #[command(flatten)]
    options: Options,

    /// The memory that the relay and its sockets must stay within, such as 128Mi. Near it, the
    /// connections that have been stalled for longest are reset. Default: the cgroup's limit.
    #[arg(long, env = "STANDBY_RELAY_MEMORY_LIMIT", value_name = "SIZE",
          value_parser = |text: &str| size_from(text, MEMORY_MIN_BYTES))]
    memory_limit: Option<u64>,

    #[command(flatten)]
    logging: Logging,
}

impl Flags {
    /// Runs the relay until it receives a termination signal.
    pub fn run(&self) -> anyhow::Result<()> {
        let cluster_id = self.options.cluster_id.as_deref();
        self.logging.start(cluster_id, "relay")?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(LOOKUP_THREADS_MAX)
            .enable_all()
            .build()
            .context("cannot start the runtime")?;
        let mut options = within_file_limit(&self.options)?;
        options.memory_limit = self.memory_limit.or_else(cgroup_memory_limit);
        if self.options.max_connections == CONNECTIONS_UNLIMITED
            && let Some(Ok(fitting)) = options
                .memory_limit
                .map(|bytes| u32::try_from(bytes / CONNECTION_BYTES))
        {
            options.max_connections = options.max_connections.min(fitting);
        }
        let result = runtime.block_on(serve(options));
        // A DNS lookup may be blocked.
        runtime.shutdown_background();
        result
    }
}

/// Lowers `--max-connections` to what the open file limit allows. Otherwise clients could take the
/// descriptors that the relay needs to follow the nodes.
fn within_file_limit(options: &Options) -> anyhow::Result<Options> {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let allowed = u32::try_from(files.saturating_sub(FILES_RESERVED) / 2).unwrap_or(u32::MAX);
    ensure!(
        allowed > 0,
        "the open file limit (ulimit -n) is {files}, but must be at least {FILES_RESERVED} plus 2 \
         for each connection"
    );
    let mut options = options.clone();
    if allowed < options.max_connections && options.max_connections != CONNECTIONS_UNLIMITED {
        tracing::warn!(
            files,
            connections = allowed,
            "the open file limit (ulimit -n) allows fewer connections than --max-connections"
        );
    }
    options.max_connections = options.max_connections.min(allowed);
    Ok(options)
}

async fn serve(options: Options) -> anyhow::Result<()> {
    let signaled = super::process::termination()?;
    let optional = |flag, address: Option<SocketAddr>| {
        address.map(|address| listen(flag, address)).transpose()
    };
    let members = options.member_listen.iter();
    let count = members.len();
    ensure!(
        [0, MEMBER_PORTS].contains(&count),
        "--member-listen must have {MEMBER_PORTS} addresses, but has {count}"
    );
    let members = members.map(|address| listen("--member-listen", *address));
    let listeners = Listeners {
        members: members.collect::<Result<_, _>>()?,
        clients: listen("--listen", options.listen)?,
        readers: optional("--read-listen", options.read_listen)?,
        zeo_clients: optional("--zeo-listen", options.zeo_listen)?,
        probes: optional("--probe-listen", options.probe_listen)?,
    };
    tracing::info!(address = %listeners.clients.local_addr()?, "relay started");
    let served =
        standby_relay::serve(&options, listeners, RelayCounters::default(), signaled).await;
    served.context("cannot serve --probe-listen")
}

fn listen(flag: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    standby_interface::listen(address).with_context(|| format!("cannot listen on {flag} {address}"))
}
