//! The `survey` command, whose result tells the operator what a new cluster could start from. It writes
//! nothing to the store or to the source.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use standby_archive::format::names::is_cluster_id;
use standby_archive::replay::locate;
use standby_archive::target::{self, Target};
use standby_archive::{Error, Result, Store, StoreOptions, Surveyor};
use standby_control::archive::{
    ARCHIVE_NOT_FOUND, INVALID_SNAPSHOT, SOURCE_UNREACHABLE, STORE_UNREACHABLE, SURVEYED,
    TARGET_AMBIGUOUS,
};
use standby_mirror::SourceOptions;

use super::outcome::{Outcome, describe_last_write};
use super::selection::{SELECTION_FLAGS, Selection};
use super::{Encryption, block_on, snapshot, start_logging};
use crate::config::InterfaceName;
use crate::limits::SURVEY_REACH_MS;
use crate::logging::Logging;
use crate::replication::unix_ms;

/// The flags of `survey`.
#[derive(Debug, Args)]
#[group(id = "survey")]
#[command(group(ArgGroup::new("import").args(["etcd_snapshot", "etcd_endpoints"]).requires("source")
    .conflicts_with_all(SELECTION_FLAGS)))]
#[command(group(ArgGroup::new("narrowed").multiple(true).requires("source")
    .args(["source_cluster_id", "history", "base", "time", "revision", "tid"])))]
pub struct Options {
    /// The client protocol of the new cluster.
    #[arg(long, value_enum, default_value_t = InterfaceName::Etcd)]
    interface: InterfaceName,

    /// The cluster ID of the retained volumes, whose archive is reported even if it is superseded.
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    retained: Option<String>,

    /// Wait until it is known whether a cluster still writes the archive of --retained.
    #[arg(long)]
    watch: bool,

    /// Report a fingerprint of what a restore with the same flags would copy, instead of the archives.
    #[arg(long, conflicts_with_all = ["retained", "watch"])]
    source: bool,

    #[command(flatten)]
    selection: Selection,

    /// The snapshot of etcd that is the source: a file, or with --url an object.
    #[arg(long, value_name = "PATH")]
    etcd_snapshot: Option<String>,

    #[command(flatten)]
    etcd: SourceOptions,
    #[command(flatten)]
    encryption: Encryption,

    /// Write the result to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) termination_log: Option<PathBuf>,

    #[command(flatten)]
    store: StoreOptions,
    #[command(flatten)]
    logging: Logging,
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    let id = is_cluster_id(text).then(|| text.to_owned());
    id.ok_or("must consist of 1 to 64 letters, digits, - and _")
}

pub(crate) fn run(options: &Options) -> Result<Outcome> {
    start_logging(&options.logging, options.retained.as_deref(), "survey")?;
    block_on(Box::pin(survey(options)))
}

async fn survey(options: &Options) -> Result<Outcome> {
    if options.etcd.is_given() {
        let asked = standby_mirror::fingerprint(&options.etcd);
        let fingerprint = reach(SOURCE_UNREACHABLE, "--etcd-endpoints", asked).await?;
        return Ok(source_outcome(fingerprint, None));
    }
    if let Some(path) = &options.etcd_snapshot {
        let asked = snapshot::fingerprint(&options.store, path);
        return match reach(STORE_UNREACHABLE, "the store", asked).await {
            Err(error) if error.reason == INVALID_SNAPSHOT => {
                Err(Error::new(ARCHIVE_NOT_FOUND, error))
            }
            fingerprint => Ok(source_outcome(fingerprint?, None)),
        };
    }
    let store = Store::open(&options.store)?;
    reach(STORE_UNREACHABLE, &store.to_string(), store.dirs()).await?;
    if options.source {
        source_archive(options, store).await
    } else {
        archives(options, store).await
    }
}

/// Bounds the first request, because the operator offers the user other choices once a survey has failed.
async fn reach<T>(
    reason: &'static str,
    what: &str,
    request: impl Future<Output = Result<T>>,
) -> Result<T> {
    let limit = Duration::from_millis(SURVEY_REACH_MS);
    let timed_out = |_| Error::new(reason, format!("{what} did not answer within {limit:?}"));
    let answer = tokio::time::timeout(limit, request).await;
    answer.map_err(timed_out)?
}

async fn archives(options: &Options, store: Store) -> Result<Outcome> {
    let surveyor = Surveyor {
        store,
        interface: &options.interface.to_string(),
        has_revisions: options.interface == InterfaceName::Etcd,
        requires_encryption: options.encryption.is_required(&options.store),
        retained: options.retained.as_deref(),
    };
    let survey = if options.watch {
        surveyor.watch(unix_ms).await?
    } else {
        surveyor.run(unix_ms()).await?
    };
    let count = survey.archives.len() + survey.omitted;
    Ok(Outcome {
        reason: SURVEYED,
        message: format!("archives that matter: {count}"),
        survey: Some(survey),
        ..Outcome::default()
    })
}

/// Fails if the restore would not find its target, because volumes may be deleted for it.
async fn source_archive(options: &Options, store: Store) -> Result<Outcome> {
    let selection = &options.selection;
    let interface = options.interface.to_string();
    let strict = options.encryption.is_required(&options.store);
    let (archive, _, catalog) = selection.find(store, None, &interface, strict).await?;
    let (mut choice, mut wanted) = (selection.choice(), selection.untimed_target());
    if let Some(time_ms) = selection.time {
        let located = locate(&archive, &catalog, choice, time_ms, unix_ms()).await?;
        if !located.is_certain {
            let message = "the time is ambiguous, because a clock was wrong; use a revision or tid";
            return Err(Error::new(TARGET_AMBIGUOUS, message));
        }
        (choice.history, wanted) = (Some(located.history), Target::Index(located.indexes[0]));
    }
    let history = target::plan(&catalog, choice, wanted)?.base.history;
    let index = catalog.histories[&history].highest_index();
    let last_write_ms = match catalog.head(history).filter(|_| wanted == Target::Latest) {
        Some(head) => archive.last_write_ms(&catalog, head).await?,
        None => None,
    };
    Ok(source_outcome(
        archive.fingerprint(history, index),
        last_write_ms,
    ))
}

fn source_outcome(fingerprint: String, last_write_ms: Option<u64>) -> Outcome {
    let last_write = describe_last_write(last_write_ms);
    Outcome {
        reason: SURVEYED,
        message: format!("the source's fingerprint is {fingerprint}; {last_write}"),
        source: Some(fingerprint),
        last_write_ms,
        ..Outcome::default()
    }
}
