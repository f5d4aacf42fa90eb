//! Finds the objects that the given keys do not open, without reading the whole archive (B8). Keys
//! change rarely, so the log between two objects with the same key is taken to have that key.

use std::collections::HashMap;

use standby_control::archive::WRONG_KEY;
use standby_core::Epoch;

use super::{Archive, compute};
use crate::catalog::{Catalog, History};
use crate::error::{Error, Result};
use crate::format::names::LogId;
use crate::format::{Keys, object};

/// What reading an object showed.
#[derive(Clone)]
struct Finding {
    key: Option<Vec<u8>>,
    error: Option<Error>,
}

impl Finding {
    /// Whether the objects between the two are like them. Damage says nothing about its neighbors.
    fn extends_to(&self, other: &Self) -> bool {
        let reasons = [self, other].map(|finding| finding.error.as_ref().map(|error| error.reason));
        self.key == other.key && (reasons == [None; 2] || reasons == [Some(WRONG_KEY); 2])
    }
}

/// Remembers its findings, so that it reads only new objects until the keys change.
#[derive(Default)]
pub struct Audit {
    keys: Keys,
    earlier: HashMap<String, Finding>,
    current: HashMap<String, Finding>,
}

impl Audit {
    /// Whether `archive` has other keys than at the last run.
    pub fn is_outdated(&self, archive: &Archive) -> bool {
        self.keys != *archive.store.keys()
    }

    /// Marks what is unreadable or unencrypted in `catalog`.
    pub async fn run(&mut self, archive: &Archive, catalog: &mut Catalog) -> Result<()> {
        self.earlier.extend(self.current.drain());
        if self.is_outdated(archive) {
            self.keys = archive.store.keys().clone();
            self.earlier.clear();
        }
        for (&epoch, history) in &mut catalog.histories {
            self.check_log(archive, epoch, history).await?;
            for base in history.bases.clone().into_values() {
                let name = archive.part_name(&base, base.manifest.parts.saturating_sub(1));
                let finding = self.read(archive, name).await?;
                if let Some(error) = finding.error {
                    history.mark_damaged(base, error);
                } else if finding.key.is_none() && archive.has_keys() {
                    history.plain_bases.insert(base.id);
                }
            }
        }
        self.earlier.clear();
        Ok(())
    }

    /// Reads the objects at both ends and next to each base backup, and bisects where they differ.
    async fn check_log(
        &mut self,
        archive: &Archive,
        epoch: Epoch,
        history: &mut History,
    ) -> Result<()> {
        let logs: Vec<LogId> = history.logs.keys().copied().collect();
        let Some(last) = logs.len().checked_sub(1) else {
            return Ok(());
        };
        let name = |at: usize| archive.log_name(epoch, logs[at]);
        let bases = history.bases.keys();
        let bases = bases.map(|base| {
            logs.partition_point(|log| log.first <= base.index)
                .min(last)
        });
        let known = (0..last).filter(|at| self.earlier.contains_key(&name(*at)));
        let mut points: Vec<_> = bases.chain(known).chain([0, last]).collect();
        points.sort_unstable();
        let mut spans: Vec<_> = points.windows(2).map(|pair| (pair[0], pair[1])).collect();
        while let Some((from, to)) = spans.pop() {
            let finding = self.read(archive, name(from)).await?;
            if from < to && !finding.extends_to(&self.read(archive, name(to)).await?) {
                let middle = from.midpoint(to);
                spans.extend([(from, middle), (middle + 1, to)]);
            } else if let Some(error) = finding.error {
                history.unreadable_logs.extend(&logs[from..=to]);
                history.log_error.get_or_insert(error);
            } else if finding.key.is_none() && archive.has_keys() {
                history.plain_through = history.plain_through.max(logs[to].last.index);
            }
        }
        Ok(())
    }

    async fn read(&mut self, archive: &Archive, name: String) -> Result<Finding> {
        // A damaged object may have been fixed since.
        let earlier = self
            .earlier
            .remove(&name)
            .filter(|finding| finding.extends_to(finding));
        let finding = match earlier.or_else(|| self.current.remove(&name)) {
            Some(finding) => finding,
            None => examine(archive, name.clone()).await?,
        };
        self.current.insert(name, finding.clone());
        Ok(finding)
    }
}

async fn examine(archive: &Archive, name: String) -> Result<Finding> {
    let bytes = archive.fetch(&name).await;
    let store = archive.store.clone();
    let key = bytes
        .as_deref()
        .ok()
        .and_then(object::key_id)
        .map(Vec::from);
    match compute(move || object::open(&name, bytes?, store.keys()))
        .await
        .err()
    {
        Some(error) if !error.is_unreadable() => Err(error),
        error => Ok(Finding { key, error }),
    }
}
