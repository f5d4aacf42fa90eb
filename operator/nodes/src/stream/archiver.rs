//! The control session with a cluster's archiver. Nothing urgent depends on it, so it has no failure
//! detector: the age of the last report tells whether the archiver is silent.

use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;
use standby_control::session::OperatorSession;
use standby_control::v1;
use standby_core::{Index, Micros};
use standby_operator_core::model::{ArchiveReport, ArchivedBase, ArchivedRange, Catalog};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument, info_span, warn};

use super::{SessionError, StreamConfig, Target, connection};
use crate::clock::{duration, ms};
use crate::limits::{ARCHIVER_RETRY_MS, ARCHIVER_SESSION_TIMEOUT_MS};

/// The handle of a running session. Dropping it stops the session.
#[derive(Debug)]
pub struct ArchiverStream {
    target: Target,
    report: Arc<Mutex<Option<ArchiveReport>>>,
    config: watch::Sender<Option<v1::ArchiveConfig>>,
    _stop: DropGuard,
}

impl ArchiverStream {
    /// Connects to `target`, and again whenever the session ends.
    #[must_use]
    pub fn start(target: Target, shared: StreamConfig) -> Self {
        let (namespace, cluster) = (&shared.namespace, &shared.cluster);
        let span = info_span!("archiver", %namespace, %cluster);
        let (config, receiver) = watch::channel(None);
        let (report, runtime) = (Arc::default(), shared.runtime.clone());
        let task = Task {
            target: target.clone(),
            shared,
            report: Arc::clone(&report),
            config: receiver,
        };
        let stop = CancellationToken::new();
        let run = stop.clone().run_until_cancelled_owned(task.run());
        runtime.spawn(run.instrument(span));
        Self {
            target,
            report,
            config,
            _stop: stop.drop_guard(),
        }
    }

    /// The pod that the session connects to.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Sets the configuration, which is sent now if it changed and again after every reconnect.
    pub fn configure(&self, config: v1::ArchiveConfig) {
        self.config.send_if_modified(|current| {
            let changed = current.as_ref() != Some(&config);
            *current = Some(config);
            changed
        });
    }

    /// The last report of the open session.
    #[must_use]
    pub fn report(&self) -> Option<ArchiveReport> {
        self.report.lock().clone()
    }
}

struct Task {
    target: Target,
    shared: StreamConfig,
    report: Arc<Mutex<Option<ArchiveReport>>>,
    config: watch::Receiver<Option<v1::ArchiveConfig>>,
}

impl Task {
    async fn run(mut self) {
        // A repeated error is logged once, not on every attempt.
        let mut last_error = String::new();
        loop {
            let known = self.shared.tls.wait_for(Option::is_some).await;
            let Some(tls) = known.ok().and_then(|tls| tls.clone()) else {
                return;
            };
            let ended = match Box::pin(connection::open(&self.target, &tls)).await {
                Ok(session) => self.exchange(session).await,
                Err(error) => Err(error),
            };
            if self.report.lock().take().is_some() {
                last_error.clear();
                self.shared.wake.notify_one();
            }
            if let Err(error) = ended.map_err(|error| error.to_string())
                && error != last_error
            {
                warn!(%error, "no session with the archiver");
                last_error = error;
            }
            tokio::time::sleep(ms(ARCHIVER_RETRY_MS)).await;
        }
    }

    async fn exchange<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        mut session: OperatorSession<IO>,
    ) -> Result<(), SessionError> {
        let mut ticks = tokio::time::interval(duration(self.shared.heartbeat));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.config.mark_changed();
        let (mut sequence, mut reported_at) = (0, Instant::now());
        loop {
            let order = tokio::select! {
                report = session.recv() => {
                    let Some(report) = report? else { return Ok(()) };
                    reported_at = Instant::now();
                    self.on_report(report);
                    None
                }
                changed = self.config.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    self.config.borrow_and_update().clone().map(v1::order::Order::Archive)
                }
                _ = ticks.tick() => {
                    if reported_at.elapsed() > ms(ARCHIVER_SESSION_TIMEOUT_MS) {
                        return Err(SessionError::Timeout);
                    }
                    Some(v1::order::Order::Ping(v1::Ping {}))
                }
            };
            if order.is_some() {
                sequence += 1;
                session.send(&v1::Order { sequence, order })?;
            }
        }
    }

    fn on_report(&self, report: v1::Report) {
        if !report.refused.is_empty() {
            warn!(why = report.refused, "the archiver refused a command");
        }
        let Some(report) = report.archive else { return };
        let report = convert(report, self.shared.clock.now());
        let mut last = self.report.lock();
        if (last.as_ref()).is_none_or(|last| report.differs_significantly(last)) {
            self.shared.wake.notify_one();
        }
        *last = Some(report);
    }
}

fn convert(report: v1::ArchiveReport, at: Micros) -> ArchiveReport {
    let ranges = report.restorable.iter().map(|range| ArchivedRange {
        history: range.history,
        from: time(range.from_unix_ms),
        until: time(range.until_unix_ms),
    });
    let bases = report.bases.into_iter().map(|base| ArchivedBase {
        name: base.name,
        history: base.history,
        mark: base.mark,
        time: time(base.unix_ms),
        bytes: base.bytes,
        verified: (base.verified_unix_ms > 0).then(|| time(base.verified_unix_ms)),
    });
    let catalog = Catalog {
        archived: Index(report.archived_index),
        ranges: ranges.collect(),
        bases: bases.collect(),
        base_covers: time(report.base_covers_unix_ms),
        stored_bytes: report.stored_bytes,
    };
    let has_failed = !report.failure_reason.is_empty();
    ArchiveReport {
        at,
        catalog: report.listed.then_some(catalog),
        running_base_bytes: report.running_base.map(|base| base.bytes),
        failure: has_failed.then_some((report.failure_reason, report.failure_message)),
        gap: report.gap,
        damage: Some(report.damage).filter(|text| !text.is_empty()),
    }
}

/// A time that is out of range becomes 1970, so that it can satisfy no request.
fn time(unix_ms: u64) -> Timestamp {
    let unix_ms = i64::try_from(unix_ms).unwrap_or_default();
    Timestamp::from_millisecond(unix_ms).unwrap_or_default()
}

#[cfg(test)]
mod tests;
