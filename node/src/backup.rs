//! Archives, restores, surveys, verifies and lists backups, and follows another etcd. The decisions are
//! made in [`standby_archive`] and [`standby_mirror`].

pub(crate) mod archiver;
pub(crate) mod archives;
pub(crate) mod list;
pub(crate) mod mirror;
pub(crate) mod outcome;
pub(crate) mod restore;
mod selection;
mod snapshot;
mod state;
pub(crate) mod survey;
pub(crate) mod verify;

use standby_archive::{Archive, Catalog, Cluster, Error, Result, Store, StoreOptions};
use standby_control::archive::VOLUME_ERROR;
use standby_core::VolumeId;

use crate::config::STANDALONE_CLUSTER;
use crate::limits::RESTORE_THREADS_MAX;
use crate::logging::Logging;

/// The flag that decides whether a command reads unencrypted objects.
#[derive(Debug, clap::Args)]
struct Encryption {
    /// Refuse unencrypted objects, which can be forged without a key. Default: true with
    /// --encryption-dir.
    #[arg(long, env = "STANDBY_REQUIRE_ENCRYPTION", value_name = "BOOL", num_args = 0..=1,
          require_equals = true, default_missing_value = "true",
          requires_if("true", "encryption_dir"))]
    require_encryption: Option<bool>,
}

impl Encryption {
    fn is_required(&self, store: &StoreOptions) -> bool {
        self.require_encryption
            .unwrap_or(store.encryption_dir.is_some())
    }
}

/// The name of a standalone node's archive. It includes the volume's ID, because all standalone nodes
/// have the same cluster ID.
fn standalone_archive_id(volume: &VolumeId) -> String {
    format!("{STANDALONE_CLUSTER}-{volume}")
}

fn start_logging(flags: &Logging, cluster_id: Option<&str>, name: &str) -> Result<()> {
    flags.start(cluster_id, name).map_err(Error::configuration)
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

fn termination() -> Result<impl Future<Output = ()> + Send + 'static> {
    crate::cli::process::termination().map_err(|error| process_error(&error))
}

/// Finds the archive to read. `source_id` and `new_id` are the IDs of the archived cluster and of the
/// one that is restored from it, if they were given.
async fn open_source(
    store: Store,
    source_id: Option<&str>,
    new_id: Option<&str>,
    interface: &str,
    require_encryption: bool,
) -> Result<(Archive, Option<Cluster>)> {
    let (mut archive, cluster) = standby_archive::find_source(store, source_id, new_id).await?;
    if let Some(cluster) = &cluster {
        archive.check_interface(cluster, interface)?;
    }
    if require_encryption {
        archive.require_encryption();
    }
    Ok((archive, cluster))
}

/// What a command that has read an archive appends to its message of success.
fn warnings(catalog: &Catalog) -> String {
    let damage = catalog.damage().last();
    damage.map_or_default(|error| format!("; warning: a backup is unusable, because {error}"))
}
