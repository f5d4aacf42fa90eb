//! The control session with a cluster's archiver or mirror. No failover depends on it, so it has no
//! failure detector: the age of the last report tells whether the pod is silent.

mod archiver;
mod mirror;

use std::sync::Arc;

use parking_lot::Mutex;
use standby_control::session::OperatorSession;
use standby_control::v1;
use standby_core::Micros;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, info, info_span, warn};

use super::pacing::Pacing;
use super::{SessionError, StreamConfig, Target, connection};
use crate::clock::{duration, ms};
use crate::containment::contain;
use crate::limits::{TASK_RETRY_MS, TASK_SESSION_TIMEOUT_MS};

/// What one kind of pod reports.
pub trait TaskReport: Clone + Send + 'static {
    /// The kind of pod, for the log.
    const TASK: &'static str;

    /// Converts a report that was received at `at`, unless another kind of pod sent it.
    fn decode(report: v1::Report, at: Micros) -> Option<Self>;

    /// Whether this report should start a reconcile pass. The core decides that.
    fn is_news(&self, previous: &Self) -> bool;
}

/// The handle of a running session. Dropping it stops the session.
#[derive(Debug)]
pub struct TaskStream<R> {
    target: Target,
    report: Arc<Mutex<Option<R>>>,
    config: watch::Sender<Option<v1::order::Order>>,
    _task: AbortOnDropHandle<()>,
}

impl<R: TaskReport> TaskStream<R> {
    /// Connects to `target`, and again whenever the session ends.
    #[must_use]
    pub fn start(target: Target, shared: StreamConfig) -> Self {
        let namespace = &shared.namespace;
        let cluster = &shared.cluster;
        let span = info_span!("task", task = R::TASK, %namespace, %cluster);
        let (config, receiver) = watch::channel(None);
        let report = Arc::default();
        let runtime = shared.runtime.clone();
        let task = Task {
            target: target.clone(),
            shared,
            report: Arc::clone(&report),
            config: receiver,
        };
        Self {
            target,
            report,
            config,
            _task: AbortOnDropHandle::new(runtime.spawn(task.run().instrument(span))),
        }
    }

    /// The pod that the session connects to.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Sets the configuration, which is sent now if it changed and again after every reconnect.
    pub fn configure(&self, config: v1::order::Order) {
        self.config.send_if_modified(|current| {
            let changed = current.as_ref() != Some(&config);
            *current = Some(config);
            changed
        });
    }

    /// The last report of the open session.
    #[must_use]
    pub fn report(&self) -> Option<R> {
        self.report.lock().clone()
    }
}

struct Task<R> {
    target: Target,
    shared: StreamConfig,
    report: Arc<Mutex<Option<R>>>,
    config: watch::Receiver<Option<v1::order::Order>>,
}

impl<R: TaskReport> Task<R> {
    async fn run(mut self) {
        // A repeated error is logged once, not on every attempt.
        let mut last_error = String::new();
        loop {
            let known = self.shared.tls.wait_for(Option::is_some).await;
            let Some(tls) = known.ok().and_then(|tls| tls.clone()) else {
                return;
            };
            let ended = match Box::pin(connection::open(&self.target, &tls)).await {
                Ok(session) => contain(self.exchange(session))
                    .await
                    .unwrap_or_else(|panic| Err(panic.into())),
                Err(error) => Err(error),
            };
            if self.report.lock().take().is_some() {
                last_error.clear();
                self.shared.wake.notify_one();
            }
            if let Err(error) = ended
                && error.to_string() != last_error
            {
                if error.is_routine() {
                    info!(%error, "no session with the {}", R::TASK);
                } else {
                    warn!(%error, "no session with the {}", R::TASK);
                }
                last_error = error.to_string();
            }
            tokio::time::sleep(ms(TASK_RETRY_MS)).await;
        }
    }

    async fn exchange<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        mut session: OperatorSession<IO>,
    ) -> Result<(), SessionError> {
        let mut ticks = tokio::time::interval(duration(self.shared.heartbeat));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.config.mark_changed();
        let mut pacing = Pacing::default();
        let mut sequence = 0;
        let mut reported_at = Instant::now();
        loop {
            let order = tokio::select! {
                report = session.recv() => {
                    let Some(report) = report? else { return Ok(()) };
                    pacing.charge(&report).await;
                    reported_at = Instant::now();
                    self.on_report(report);
                    None
                }
                changed = self.config.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    self.config.borrow_and_update().clone()
                }
                _ = ticks.tick() => {
                    if reported_at.elapsed() > ms(TASK_SESSION_TIMEOUT_MS) {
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
            warn!(why = report.refused, "the {} refused a command", R::TASK);
        }
        let Some(report) = R::decode(report, self.shared.clock.now()) else {
            return;
        };
        let mut last = self.report.lock();
        if (last.as_ref()).is_none_or(|last| report.is_news(last)) {
            self.shared.wake.notify_one();
        }
        *last = Some(report);
    }
}

#[cfg(test)]
mod tests;
