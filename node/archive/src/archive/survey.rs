//! Finds out what the archives at a URL hold, and whether each could be restored. It writes nothing.

use std::time::Duration;

use standby_control::archive::{ACCESS_DENIED, BUCKET_NOT_FOUND, NEWER_FORMAT, STORE_UNREACHABLE};
use standby_core::lineage::{ArchiveSummary, Survey, Writer, mark_superseded};

use super::Archive;
use crate::activity::Activity;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::format::record::Cluster;
use crate::limits::{SURVEY_LOGS_MAX, WATCH_POLL_MS};
use crate::seam::Seam;
use crate::store::Store;
use crate::summary;
use crate::target::{self, Choice, Plan, Target};

/// How to survey a URL.
pub struct Surveyor<'a> {
    /// The store.
    pub store: Store,
    /// The interface of the cluster that would restore an archive.
    pub interface: &'a str,
    /// Whether that interface's marks are etcd revisions.
    pub has_revisions: bool,
    /// Whether a restore would refuse unencrypted objects.
    pub requires_encryption: bool,
    /// The cluster ID of the retained volumes.
    pub retained: Option<&'a str>,
}

/// One archive, as it was listed.
struct Found {
    archive: Archive,
    record: Option<Cluster>,
    catalog: Catalog,
    activity: Activity,
    /// Why its records cannot be used.
    error: Option<Error>,
    /// Whether its objects were read.
    is_examined: bool,
}

/// Tells an archive's fault, which is reported, from the store's, which fails the survey.
fn fault<T>(result: Result<T>) -> Result<Result<T>> {
    let of_store = [ACCESS_DENIED, BUCKET_NOT_FOUND, STORE_UNREACHABLE];
    match result {
        Err(error) if of_store.contains(&error.reason) => Err(error),
        result => Ok(result),
    }
}

impl Surveyor<'_> {
    /// Surveys the archives as they are.
    pub async fn run(&self, now_ms: u64) -> Result<Survey> {
        let mut found = Vec::new();
        for id in self.store.dirs().await? {
            found.extend(self.list(&id).await?);
        }
        found.sort_by_key(Found::created_ms);
        let mut summaries = Vec::new();
        for one in &found {
            summaries.push(self.summarize(one, &found, now_ms).await?);
        }
        // An archive that proves unreadable supersedes nothing, so its predecessors are read next.
        loop {
            mark_superseded(&mut summaries);
            let next = found
                .iter_mut()
                .zip(&mut summaries)
                .find(|(found, summary)| {
                    let is_retained = Some(summary.id.as_str()) == self.retained;
                    !found.is_examined && (is_retained || !summary.is_superseded)
                });
            let Some((found, summary)) = next else {
                return Ok(summary::fit(Survey::new(summaries, self.retained)));
            };
            found.examine(summary).await?;
        }
    }

    /// Like [`Surveyor::run`], but waits until it is known whether the retained volumes' archive has a
    /// writer.
    pub async fn watch(&self, now_ms: impl Fn() -> u64) -> Result<Survey> {
        let mut survey = self.run(now_ms()).await?;
        let is_open = |archive: &&mut ArchiveSummary| {
            Some(archive.id.as_str()) == self.retained && archive.writer == Writer::Unknown
        };
        let Some(before) = survey.archives.iter_mut().find(is_open) else {
            return Ok(survey);
        };
        if let Some(found) = self.list(&before.id).await?
            && found.archive.watch(found.activity, now_ms()).await? == Writer::Running
        {
            // An archiver that shuts down adds a last tip just before it closes the archive.
            tokio::time::sleep(Duration::from_millis(WATCH_POLL_MS)).await;
        }
        let end = before.end;
        let mut survey = self.run(now_ms()).await?;
        if let Some(after) = survey.archives.iter_mut().find(is_open) {
            after.writer = if after.end > end {
                Writer::Running
            } else {
                Writer::Stopped
            };
        }
        Ok(survey)
    }

    /// Lists the archive `id`; `None` if it has no data.
    async fn list(&self, id: &str) -> Result<Option<Found>> {
        let mut archive = Archive::new(self.store.clone(), id);
        archive.requires_encryption = self.requires_encryption;
        let (catalog, error) = match fault(archive.catalog().await)? {
            Ok(catalog) if !catalog.has_data() => return Ok(None),
            Ok(catalog) => (catalog, None),
            Err(error) => (Catalog::default(), Some(error)),
        };
        // A restore does without a record that is damaged.
        let (record, refusal) = match fault(archive.cluster().await)? {
            Ok(Some(record)) => {
                let checked = archive.check_interface(&record, self.interface);
                (Some(record), checked.err())
            }
            unread => (
                None,
                unread.err().filter(|error| error.reason == NEWER_FORMAT),
            ),
        };
        Ok(Some(Found {
            activity: archive.activity(record.as_ref(), &catalog).await?,
            archive,
            record,
            catalog,
            error: error.or(refusal),
            is_examined: false,
        }))
    }

    /// What the listing shows of `one` of the archives in `all`.
    async fn summarize(&self, one: &Found, all: &[Found], now_ms: u64) -> Result<ArchiveSummary> {
        let Found {
            archive, catalog, ..
        } = one;
        let record = one.record.clone().unwrap_or_default();
        let mut others = all.iter().map(|other| &other.archive);
        let source = others.find(|other| Some(&other.cluster_id) == record.restored_from.as_ref());
        let restored_at = match source {
            Some(source) => fault(source.restored_at(&archive.cluster_id).await)?.unwrap_or(None),
            None => None,
        };
        let end = catalog.end();
        let marks = catalog.all_bases().map(|base| base.manifest.mark);
        let unrestorable = || target::plan(catalog, Choice::default(), Target::Latest).err();
        let mut summary = ArchiveSummary {
            id: archive.cluster_id.clone(),
            end,
            last_epoch: (catalog.head(end.history)).map_or(end.history, |head| head.position.epoch),
            highest_revision: marks.max().filter(|_| self.has_revisions).unwrap_or(0),
            writer: one.activity.writer(now_ms),
            was_restored: one.record.is_none() || record.restored_from.is_some(),
            replaces: record.replaces(restored_at),
            origin: record.origin,
            problem: (one.error.clone().or_else(unrestorable)).map(|error| error.message),
            ..ArchiveSummary::default()
        };
        summary::sanitize(&mut summary);
        Ok(summary)
    }
}

impl Found {
    fn created_ms(&self) -> u64 {
        let first = self.catalog.bases().next().map(|base| base.id.unix_ms);
        let recorded = self.record.as_ref().map(|record| record.created_unix_ms);
        recorded.or(first).unwrap_or(0)
    }

    /// Adds to `summary` what only the objects show.
    async fn examine(&mut self, summary: &mut ArchiveSummary) -> Result<()> {
        self.is_examined = true;
        let histories = self.catalog.histories.keys();
        if let Some(head) = histories.rev().find_map(|epoch| self.catalog.head(*epoch)) {
            let last_write = self.archive.last_write_ms(&self.catalog, head).await;
            summary.last_write_ms = fault(last_write)?.unwrap_or(None);
        }
        if summary.problem.is_none() {
            summary.problem = fault(self.try_restore().await)?
                .err()
                .map(|error| error.message);
        }
        Ok(())
    }

    /// Reads a sample of the objects that a restore would read. Like a restore, it falls back to an
    /// older base backup (B8).
    async fn try_restore(&mut self) -> Result<()> {
        let mut first_error = None;
        loop {
            let plan = target::plan(&self.catalog, Choice::default(), Target::Latest);
            let plan = plan.map_err(|error| first_error.take().unwrap_or(error))?;
            let base = plan.base;
            let last_part = base.manifest.parts.saturating_sub(1);
            match self.archive.read_part(&base, last_part).await {
                Ok(_) => return self.try_log(&plan).await,
                Err(error) if error.is_unreadable() => {
                    first_error.get_or_insert_with(|| error.clone());
                    self.catalog
                        .history_mut(base.history)
                        .mark_damaged(base, error);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Joins the first log object to the base backup, and the last ones to each other.
    async fn try_log(&self, plan: &Plan) -> Result<()> {
        let base = &plan.base;
        let last = plan.logs.len().saturating_sub(SURVEY_LOGS_MAX);
        let mut seam = Seam::new(base, base.id.position());
        for (at, id) in plan.logs.iter().enumerate() {
            if at == last && at > 1 {
                seam = Seam::new(base, plan.logs[at - 1].last);
            }
            if at == 0 || at >= last {
                seam.join(self.archive.read_log(base.history, *id).await?)?;
            }
        }
        Ok(())
    }
}
