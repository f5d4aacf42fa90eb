//! The command `relay`: the process around [`standby_relay`].

use std::net::SocketAddr;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::{Args, Parser};
use rustix::process::{Resource, getrlimit};
use standby_relay::Options;
use standby_relay::limits::{FILES_RESERVED, LOOKUP_THREADS_MAX};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::config::LogFormat;
use crate::logging;

/// The command.
#[derive(Debug, Parser)]
#[command(name = "standby-node", max_term_width = 100)]
pub enum Command {
    /// Proxy clients on this host to a cluster's primary, through failovers.
    ///
    /// The relay resets connections to a primary that is lost or replaced, and holds new ones until
    /// a primary answers. It passes TLS through, and needs no credentials.
    Relay(Flags),
}

/// The command's flags.
#[derive(Debug, Args)]
pub struct Flags {
    #[command(flatten)]
    options: Options,

    /// Log output format.
    #[arg(long, env = "STANDBY_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,

    /// Log level: error, warn, info, debug or trace.
    #[arg(long, env = "STANDBY_LOG_LEVEL", default_value = "info")]
    log_level: String,
}

impl Command {
    /// Parses the process's arguments if the first is `relay`.
    #[must_use]
    pub fn from_process() -> Option<Self> {
        (std::env::args_os().nth(1)? == "relay").then(Self::parse)
    }

    /// Runs the relay until it receives a termination signal.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let Self::Relay(flags) = self;
        match flags.run() {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {error:#}");
                ExitCode::FAILURE
            }
        }
    }
}

impl Flags {
    fn run(&self) -> anyhow::Result<()> {
        let cluster = self.options.cluster_id.as_deref().unwrap_or_default();
        logging::start_with(self.log_format, &self.log_level, (cluster, "relay"))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(LOOKUP_THREADS_MAX)
            .enable_all()
            .build()
            .context("cannot start the runtime")?;
        let result = runtime.block_on(serve(within_file_limit(&self.options)?));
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
    if allowed < options.max_connections {
        tracing::warn!(
            files,
            connections = allowed,
            "the open file limit (ulimit -n) allows fewer connections than --max-connections"
        );
        options.max_connections = allowed;
    }
    Ok(options)
}

async fn serve(options: Options) -> anyhow::Result<()> {
    // As PID 1 in a container, the process has no default handlers.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let listener = listen("--listen", options.listen)?;
    let probes = options.probe_listen.map(|it| listen("--probe-listen", it));
    let probes = probes.transpose()?;
    tracing::info!(address = %listener.local_addr()?, "relay started");
    let signaled = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    standby_relay::serve(&options, listener, probes, signaled).await;
    Ok(())
}

fn listen(flag: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    standby_interface::listen(address).with_context(|| format!("cannot listen on {flag} {address}"))
}
