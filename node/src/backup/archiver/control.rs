//! The archiver's side of a control session: it takes its sources, and reports the archive.

use std::time::Duration;

use standby_archive::{Base, Range};
use standby_control::archive::SOURCE_UNREACHABLE;
use standby_control::session::NodeSession;
use standby_control::v1;
use standby_core::feed::{Source, SourceKind};
use standby_interface::LEVEL_MAX;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Archiver, State};
use crate::control::{CloseReason, Responder};
use crate::limits::{ARCHIVE_REPORT_LIST_MAX, CONTROL_SILENT_MS, FEED_LIST_MAX};

impl Responder for Archiver {
    async fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        let mut operator = NodeSession::new(io);
        operator.send(&self.report(0, ""))?;
        loop {
            let order =
                tokio::time::timeout(Duration::from_millis(CONTROL_SILENT_MS), operator.recv());
            let Some(order) = order.await.map_err(|_| CloseReason::Silent)?? else {
                return Ok(());
            };
            let refused = match order.order {
                Some(v1::order::Order::Archive(config)) => self.configure(config),
                Some(v1::order::Order::Ping(_)) => "",
                _ => "an archiver does not take this command",
            };
            operator.send(&self.report(order.sequence, refused))?;
        }
    }
}

impl Archiver {
    /// Returns why the configuration is refused; empty if it is taken.
    fn configure(&self, config: v1::ArchiveConfig) -> &'static str {
        if config.sources.len() > FEED_LIST_MAX {
            return "there are too many sources";
        }
        let sources = config
            .sources
            .into_iter()
            .filter(|source| !source.address.is_empty());
        let sources = sources.map(|source| Source {
            name: source.name,
            address: source.address,
            kind: SourceKind::Remote,
        });
        self.update(|state| {
            state.is_configured = true;
            (state.sources, state.base_after_ms) = (sources.collect(), config.base_after_unix_ms);
        });
        ""
    }

    fn report(&self, answers: u64, refused: &str) -> v1::Report {
        v1::Report {
            answers,
            cluster_id: self.cluster_id().0,
            run: self.run.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            level_max: LEVEL_MAX,
            refused: refused.to_owned(),
            archive: Some(report(&self.state.borrow(), self.clock.now().unix_ms)),
            ..v1::Report::default()
        }
    }
}

fn newest<T>(items: impl DoubleEndedIterator<Item = T>) -> Vec<T> {
    let mut items: Vec<_> = items.rev().take(ARCHIVE_REPORT_LIST_MAX).collect();
    items.reverse();
    items
}

fn report(state: &State, now_ms: u64) -> v1::ArchiveReport {
    let progress = &state.progress;
    let catalog = state.progress.catalog();
    // A failure of the source may be the consequence of another.
    let fork = progress.fork();
    let failures = state.failures.iter().flatten().chain(progress.unrepaired());
    let failures = fork.iter().chain(failures);
    let failure = failures.min_by_key(|error| error.reason == SOURCE_UNREACHABLE);
    let predecessors = state.predecessors.iter().flat_map(|(id, ranges)| {
        ranges.iter().rev().map(|earlier| v1::RestorableRange {
            cluster_id: id.clone(),
            ..range(earlier)
        })
    });
    v1::ArchiveReport {
        listed: progress.is_listed() && !state.awaits_origin(),
        archived_index: progress
            .ranges()
            .last()
            .map_or(0, |range| range.end.index.0),
        complete_until_unix_ms: progress.complete_until_ms(),
        restorable: newest(progress.ranges().iter().map(range)),
        bases: newest(catalog.bases().map(base)),
        running_base: progress.running().map(base),
        base_covers_unix_ms: progress.base_covers_ms(state.base_after_ms, now_ms),
        failure_reason: failure.map_or_default(|error| error.reason.to_owned()),
        failure_message: failure.map_or_default(|error| error.message.clone()),
        damage: progress.damage().map_or_default(|error| error.message),
        unrelated_archives: state.unrelated.clone(),
        predecessors: predecessors.take(ARCHIVE_REPORT_LIST_MAX).collect(),
        gap: progress.has_gap(),
        lag_bytes: state.lag_bytes,
        stored_bytes: catalog.bytes(),
        source: state.source.clone().unwrap_or_default(),
    }
}

fn range(range: &Range) -> v1::RestorableRange {
    v1::RestorableRange {
        history: range.history.0,
        from_unix_ms: range.from_ms,
        until_unix_ms: range.until_ms,
        from_index: range.from.index.0,
        until_index: range.end.index.0,
        cluster_id: String::new(),
    }
}

fn base(base: &Base) -> v1::BaseBackup {
    v1::BaseBackup {
        name: base.id.to_string(),
        history: base.history.0,
        index: base.id.index.0,
        mark: base.manifest.mark,
        unix_ms: base.unix_ms(),
        bytes: base.manifest.bytes,
        verified_unix_ms: base.verified_ms.unwrap_or(0),
    }
}
