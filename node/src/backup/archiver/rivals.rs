//! Watches for another cluster that writes this archive, as a clone with the same ID does (B3).
//!
//! A log object that this archiver has not written may come from a second archiver of the same log,
//! which is harmless. Only committed entries are archived (B4), so the object is another cluster's if
//! the source has other entries there, or still lacks them well after the object was seen.

use std::convert::Infallible;
use std::time::Duration;

use standby_archive::limits::CLOCKS_AGREE_MS;
use standby_archive::{Archive, Cursor, Likeness, LogId, Result};
use standby_core::feed::Source;
use standby_core::{Epoch, Index};
use tokio::time::{sleep, timeout};

use super::{Archiver, State};
use crate::limits::{ARCHIVE_RIVALS_EVERY_MS, ARCHIVE_VETTED_MAX};

impl State {
    /// Remembers that a log object holds this cluster's entries. One that is forgotten is compared.
    pub(super) fn vet(&mut self, history: Epoch, id: LogId) {
        self.vetted.insert((history, id));
        if self.vetted.len() > ARCHIVE_VETTED_MAX {
            self.vetted.pop_first();
        }
    }

    /// Where the log continues, and the source that it comes from.
    fn stream(&self) -> Option<(Cursor, Source)> {
        let mut sources = self.sources.iter();
        let source = sources.find(|source| Some(&source.name) == self.source.as_ref())?;
        Some((self.progress.cursor()?, source.clone()))
    }
}

/// Whose entries a log object holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Own,
    Rival,
    Open,
}

struct Watch<'a> {
    archiver: &'a Archiver,
    period: Duration,
    /// The log objects that begin up to here need no check.
    checked: Option<Cursor>,
    /// A fork that the archive does not show yet.
    unmarked: Option<Epoch>,
}

impl Archiver {
    pub(super) async fn watch_rivals(&self) -> Infallible {
        // The subscription compares what the first listing has shown.
        let listed = |state: &State| state.progress.is_listed().then(|| state.progress.head());
        let longest = Duration::from_millis(ARCHIVE_RIVALS_EVERY_MS);
        let mut watch = Watch {
            archiver: self,
            period: self.options.idle_period().min(longest),
            checked: self.wait_for(listed).await,
            unmarked: None,
        };
        loop {
            sleep(watch.period).await;
            let archive = self.archive().await;
            if let Err(error) = watch.check(&archive).await {
                tracing::debug!(%error, "cannot look for another writer");
            }
            if let Some(history) = watch.unmarked {
                match archive.mark_fork(history).await {
                    Ok(()) => watch.unmarked = None,
                    Err(error) => tracing::debug!(%error, "cannot mark the archive as forked"),
                }
            }
        }
    }
}

impl Watch<'_> {
    async fn check(&mut self, archive: &Archive) -> Result<()> {
        let archiver = self.archiver;
        let Some((cursor, source)) = archiver.state.borrow().stream() else {
            return Ok(());
        };
        let history = cursor.history;
        let checked = self.checked.filter(|checked| checked.history == history);
        let checked = checked.map_or(Index(0), |checked| checked.position.index);
        let mut tail = archive.tail(history, checked).await?;
        if tail.is_forked {
            archiver.update(|state| state.progress.forked(history));
            return Ok(());
        }
        if let Some(newer) = tail.newer {
            if self.received_later(history, self.grace()).await.is_some() {
                tracing::warn!(history = %newer, "another archiver has begun a new history");
                archiver.update(|state| state.progress.history_began(newer));
            }
            return Ok(());
        }
        tail.logs
            .retain(|log| !archiver.state.borrow().vetted.contains(&(history, *log)));
        // Logs that differ never agree again, so the last object stands for those before it. The first
        // one is judged too, because the source may never catch up with a busier clone.
        let mut ends = Vec::from_iter(tail.logs.first().into_iter().chain(tail.logs.last()));
        ends.dedup();
        for log in ends {
            match self.judge(archive, &source, history, *log).await? {
                Verdict::Own => {}
                Verdict::Open => return Ok(()),
                Verdict::Rival => {
                    tracing::error!(object = %log, "another cluster writes this archive");
                    archiver.update(|state| state.progress.forked(history));
                    self.unmarked = Some(history);
                    return Ok(());
                }
            }
        }
        archiver.update(|state| {
            for log in tail.logs {
                state.vet(history, log);
            }
            let is_ahead = |(epoch, log): &(Epoch, LogId)| {
                (*epoch, log.first) > (history, cursor.position.index)
            };
            state.vetted.retain(is_ahead);
        });
        if cursor.position.index > checked {
            self.checked = Some(cursor);
        }
        Ok(())
    }

    async fn judge(
        &self,
        archive: &Archive,
        source: &Source,
        history: Epoch,
        log: LogId,
    ) -> Result<Verdict> {
        let stamp = match archive.stamp_of(history, log).await {
            // The position can still show a difference.
            Err(error) if error.is_unreadable() => None,
            stamp => Some(stamp?),
        };
        // A source that has just begun a new history differs too, but it does not continue this log.
        let is_rival = match self.archiver.compare_stamp(source, stamp, log.last).await? {
            Some(Likeness::Same | Likeness::Unknown) => return Ok(Verdict::Own),
            Some(Likeness::Different) => {
                self.received_later(history, Duration::ZERO).await.is_some()
            }
            None => {
                let received = self.received_later(history, self.grace()).await;
                received.is_some_and(|index| index < log.last.index)
            }
        };
        Ok(if is_rival {
            Verdict::Rival
        } else {
            Verdict::Open
        })
    }

    /// The time that a source has to learn of entries that are committed, or of a new primary.
    fn grace(&self) -> Duration {
        Duration::from_millis(CLOCKS_AGREE_MS) + self.period / 2
    }

    /// The last index of the source's log at a time more than `delay` from now. `None` if the source does
    /// not confirm that in time, or has left `history`.
    async fn received_later(&self, history: Epoch, delay: Duration) -> Option<Index> {
        let now_ms = self.archiver.clock.now().unix_ms;
        let is_later = |ms: u64| Duration::from_millis(ms.saturating_sub(now_ms)) > delay;
        let later = |state: &State| state.received.filter(|(_, ms)| is_later(*ms));
        let confirmed = timeout(delay + self.grace(), self.archiver.wait_for(later));
        let (last, _) = confirmed.await.ok()?;
        (last.history == history).then_some(last.position.index)
    }
}
