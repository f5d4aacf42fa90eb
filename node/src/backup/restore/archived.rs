//! Fills a state from an archive, from the newest base backup that can be read (B8).

use standby_archive::limits::LISTED_MAX;
use standby_archive::replay::{locate, replay_log, restore_base};
use standby_archive::target::{self, Choice, Plan, Target};
use standby_archive::{Activity, Archive, Catalog, Cluster, Cursor, Error, Result, Store, rfc3339};
use standby_control::archive::{STORE_UNREACHABLE, TARGET_AMBIGUOUS, TARGET_OUT_OF_RANGE};
use standby_core::Index;
use standby_core::lineage::Writer;
use standby_interface::{Interface, StateMachine as _};
use standby_store::volume::Volume;
use tokio_util::task::AbortOnDropHandle;

use super::{Attempt, Filled, JUMP_ORIGIN_MS, Options, empty_state};
use crate::backup::state::describe_mark;
use crate::backup::{standalone_archive_id, warnings};
use crate::replication::unix_ms;

struct Restorer<'a, I: Interface> {
    archive: Archive,
    catalog: Catalog,
    choice: Choice,
    volume: &'a Volume,
    flags: &'a I::Options,
}

/// Runs `download` while the archive is watched. `None` if the archive has grown since `activity`.
async fn unless_grown<T>(
    archive: &Archive,
    activity: Activity,
    download: impl Future<Output = Result<T>>,
) -> Result<Option<T>> {
    let watched = archive.clone();
    // The download blocks this thread.
    let watch = tokio::spawn(async move { watched.watch(activity, unix_ms()).await });
    let watch = AbortOnDropHandle::new(watch);
    let stopped = async {
        let joined = watch
            .await
            .map_err(|error| Error::new(STORE_UNREACHABLE, error));
        match joined.flatten() {
            Ok(Writer::Stopped) => Ok(()),
            writer => Err(writer.err()),
        }
    };
    match tokio::try_join!(async { download.await.map_err(Some) }, stopped) {
        // An archiver may have started since the watch ended.
        Ok((done, ())) => Ok((!archive.has_grown(activity.end).await?).then_some(done)),
        Err(error) => error.map_or(Ok(None), Err),
    }
}

/// Names the source's archive in the error for a revision that both archives may have.
fn suggest_source(error: Error, options: &Options, cluster: Option<&Cluster>) -> Error {
    match cluster.and_then(|cluster| cluster.restored_from.as_ref()) {
        Some(id) if error.reason == TARGET_OUT_OF_RANGE && options.selection.revision.is_some() => {
            let hint = format!("for a revision of the cluster's source, name its archive, {id}");
            Error::new(error.reason, format!("{error}; {hint}"))
        }
        _ => error,
    }
}

pub(super) async fn fill<I: Interface>(
    options: &Options,
    volume: &Volume,
    flags: &I::Options,
) -> Result<Attempt<I::Machine>> {
    let (store, new_id) = (Store::open(&options.store)?, options.cluster_id.as_deref());
    let found = (options.selection).find(store, new_id, I::NAME, options.requires_encryption());
    let (archive, cluster, catalog) = found.await?;
    let activity = if options.unless_in_use {
        Some(archive.activity(cluster.as_ref(), &catalog).await?)
    } else {
        None
    };
    let mut restorer = Restorer::<I> {
        catalog,
        archive: archive.clone(),
        choice: options.selection.choice(),
        volume,
        flags,
    };
    let download = Box::pin(restorer.run(options));
    let state = match activity {
        Some(activity) => unless_grown(&archive, activity, download).await,
        None => download.await.map(Some),
    };
    let state = state.map_err(|error| suggest_source(error, options, cluster.as_ref()))?;
    let Some((machine, plan)) = state else {
        return Ok(Attempt::InUse(archive.cluster_id().to_owned()));
    };
    let catalog = restorer.catalog;
    let end = Cursor {
        history: plan.base.history,
        position: machine.applied(),
    };
    // The state is whole, so a failure to date it does not fail the restore.
    let last_write_ms = archive.last_write_ms(&catalog, end).await.unwrap_or(None);
    let created_ms = cluster.map_or(JUMP_ORIGIN_MS, |cluster| cluster.created_unix_ms);
    let new_id = options.cluster_id.clone();
    let new_id = new_id.unwrap_or_else(|| standalone_archive_id(&volume.identity().volume));
    // This may fail, because a restore needs only read access. Without the record, a later restore asks
    // which archive to use (B9).
    if let Err(error) = archive.record_restore(&new_id, &catalog).await {
        tracing::warn!(
            %error,
            "cannot record the restore; if the new cluster backs up to the same URL, a later \
             restore from there needs the source's cluster ID"
        );
    }
    let id = archive.cluster_id();
    let incomplete = plan
        .base
        .incompleteness()
        .map(|error| format!("; warning: {error}; `export --skip-damaged` lists them"));
    let filled = Filled {
        cluster_id: Some(id.to_owned()),
        description: format!("the archive of the cluster {id}"),
        warnings: incomplete.unwrap_or_default() + &warnings(&catalog),
        jump: target::jump(&catalog, created_ms, unix_ms()),
        fingerprint: archive.fingerprint(end.history, end.position.index),
        last_write_ms,
    };
    Ok(Attempt::Filled(machine, Box::new(filled)))
}

impl<I: Interface> Restorer<'_, I> {
    /// Restores the target that `options` name.
    async fn run(&mut self, options: &Options) -> Result<(I::Machine, Plan)> {
        let target = match options.selection.time {
            Some(time_ms) => self.resolve(time_ms).await?,
            None => options.selection.untimed_target(),
        };
        let (mut machine, plan) = self.start(target).await?;
        replay_log(&self.archive, &plan, &mut machine).await?;
        if let Target::Mark(mark) = target
            && mark != machine.mark()
        {
            let [wanted, found] = [mark, machine.mark()].map(|mark| describe_mark(I::NAME, mark));
            let what = if machine.mark() > mark {
                format!("there is no {wanted}; the next one is {found}")
            } else {
                format!("the archive does not have {wanted}; the log before it ends at {found}")
            };
            return Err(target::out_of_range(&self.catalog, &what));
        }
        Ok((machine, plan))
    }

    /// Restores the newest readable base backup from which the log leads to `target`.
    async fn start(&mut self, target: Target) -> Result<(I::Machine, Plan)> {
        let mut first_error = None;
        loop {
            let plan = target::plan(&self.catalog, self.choice, target);
            let plan = plan.map_err(|error| first_error.take().unwrap_or(error))?;
            let (_, mut machine) = empty_state::<I>(self.volume, self.flags)?;
            match restore_base(&self.archive, plan.base, &mut machine).await {
                Err(error) if error.is_unreadable() => {
                    tracing::warn!(%error, "looking for an older base backup");
                    first_error.get_or_insert_with(|| error.clone());
                    self.catalog
                        .history_mut(plan.base.history)
                        .mark_damaged(plan.base, error);
                }
                result => return result.map(|()| (machine, plan)),
            }
        }
    }

    /// The target that a time stands for, if it is unambiguous (B7).
    async fn resolve(&mut self, time_ms: u64) -> Result<Target> {
        let located = locate(
            &self.archive,
            &self.catalog,
            self.choice,
            time_ms,
            unix_ms(),
        )
        .await?;
        self.choice.history = Some(located.history);
        if located.is_certain {
            return Ok(Target::Index(located.indexes[0]));
        }
        let message = format!(
            "the time {} is ambiguous, because the clock of a node or of the archiver was wrong; \
             restore to a revision or tid instead; the candidates in history {} are {}",
            rfc3339(time_ms),
            located.history.0,
            self.describe(located.indexes).await?
        );
        Err(Error::new(TARGET_AMBIGUOUS, message))
    }

    /// Replays the log to each candidate, because only the state knows the mark of an index.
    async fn describe(&mut self, mut indexes: Vec<Index>) -> Result<String> {
        if indexes.len() > LISTED_MAX {
            indexes.drain(LISTED_MAX - 1..indexes.len() - 1);
        }
        self.choice.base = None;
        let mut marks = Vec::new();
        let mut state = None::<(I::Machine, Plan)>;
        for target in indexes.into_iter().map(Target::Index) {
            let base = target::plan(&self.catalog, self.choice, target)?.base;
            let (mut machine, mut plan) = match state.filter(|(_, plan)| plan.base == base) {
                Some(state) => state,
                None => self.start(target).await?,
            };
            plan.target = target;
            plan.logs
                .retain(|log| log.last.index > machine.applied().index);
            replay_log(&self.archive, &plan, &mut machine).await?;
            marks.push(describe_mark(I::NAME, machine.mark()));
            state = Some((machine, plan));
        }
        marks.dedup();
        Ok(marks.join(", "))
    }
}
