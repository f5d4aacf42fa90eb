//! The commands `archive`, `restore`, `verify` and `backups`. Their decisions are made in
//! [`standby_archive`].

mod archiver;
mod list;
mod outcome;
mod restore;
mod state;
mod verify;

use std::process::ExitCode;

use clap::{Args, Parser};
use standby_archive::{Archive, Catalog, Cluster, Error, Result, Store, target};
use standby_control::archive::VOLUME_ERROR;

use crate::config::LogFormat;
use crate::limits::RESTORE_THREADS_MAX;
use crate::logging;

/// A command that works on an archive.
#[derive(Debug, Parser)]
#[command(name = "standby-node", max_term_width = 100)]
pub enum Command {
    /// Continuously archive a cluster's log and base backups to an object store or a directory.
    Archive(archiver::Options),
    /// Fill an empty data directory from an archive or from an etcd snapshot.
    Restore(restore::Options),
    /// Restore an archive's newest base backup, and compare it with a replay of the log before it.
    Verify(verify::Options),
    /// List the archives at a URL, with their base backups and restorable ranges.
    Backups(list::Options),
}

/// The flags for log output.
#[derive(Debug, Args)]
#[command(next_help_heading = "Logging")]
struct Logging {
    /// Log output format.
    #[arg(long, env = "STANDBY_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,

    /// Log level: error, warn, info, debug or trace.
    #[arg(long, env = "STANDBY_LOG_LEVEL", default_value = "info")]
    log_level: String,
}

impl Logging {
    fn start(&self, cluster_id: Option<&str>, name: &str) -> Result<()> {
        let origin = (cluster_id.unwrap_or_default(), name);
        logging::start_with(self.log_format, &self.log_level, origin).map_err(Error::configuration)
    }
}

impl Command {
    /// Parses the process's arguments if the first is one of these commands.
    #[must_use]
    pub fn from_process() -> Option<Self> {
        let first = std::env::args_os().nth(1)?;
        let mut names = ["archive", "restore", "verify", "backups"].into_iter();
        names.any(|name| first == name).then(Self::parse)
    }

    /// Runs the command and reports its outcome.
    #[must_use]
    pub fn run(self) -> ExitCode {
        // This fails only if a provider is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        match self {
            Self::Archive(options) => outcome::report(archiver::run(options), None),
            Self::Restore(options) => {
                outcome::report(restore::run(&options), options.termination_log.as_deref())
            }
            Self::Verify(options) => {
                outcome::report(verify::run(&options), options.termination_log.as_deref())
            }
            Self::Backups(options) => outcome::report(list::run(&options), None),
        }
    }
}

fn process_error(error: &std::io::Error) -> Error {
    Error::caused_by(VOLUME_ERROR, "cannot start", error)
}

/// Runs `work` on this thread, which it may block, while other threads fetch objects. A signal
/// exits the process, which is safe at any point.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .max_blocking_threads(RESTORE_THREADS_MAX)
        .enable_all()
        .build()
        .map_err(|error| process_error(&error))?;
    let entered = runtime.enter();
    let terminated = termination()?;
    runtime.spawn(async {
        terminated.await;
        tracing::error!("interrupted; run the command again");
        std::process::exit(1);
    });
    drop(entered);
    let result = runtime.block_on(work);
    runtime.shutdown_background();
    result
}

/// Resolves on SIGTERM or SIGINT, for which PID 1 in a container has no default handlers.
fn termination() -> Result<impl Future<Output = ()> + Send + 'static> {
    use tokio::signal::unix::{SignalKind, signal};
    let watch = |kind| signal(kind).map_err(|error| process_error(&error));
    let mut terminate = watch(SignalKind::terminate())?;
    let mut interrupt = watch(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Finds the archive to read. `ids` are those of the source and of the new cluster, if given.
async fn open_source(
    store: Store,
    ids: (Option<&str>, Option<&str>),
    interface: &str,
    require_encryption: bool,
) -> Result<(Archive, Cluster)> {
    let clusters = standby_archive::clusters(&store, ids.0).await?;
    let (id, cluster) = target::source(&clusters, ids, &store.to_string())?;
    let mut archive = Archive::new(store, id);
    archive.check_interface(cluster, interface)?;
    if require_encryption {
        archive.require_encryption();
    }
    Ok((archive, cluster.clone()))
}

/// What a command that has read `archive` appends to its message of success.
fn warnings(archive: &Archive, catalog: &Catalog) -> String {
    let damage = catalog.damage().last();
    let damage = damage.map(|error| format!("; warning: a backup is unusable, because {error}"));
    let plain = archive.plain_object().map(|name| {
        format!(
            "; warning: the object {name} is not encrypted, so no key proves its origin; \
             --require-encryption refuses such objects"
        )
    });
    damage.into_iter().chain(plain).collect()
}
