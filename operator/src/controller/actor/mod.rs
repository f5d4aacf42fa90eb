//! One long-lived task per cluster, which performs the I/O for that cluster's [`Reconciler`]. It runs a pass
//! whenever a node reports a change, a watched object changes, background work finishes or a timer expires.

mod background;
mod backup;
mod batches;
mod events;
mod expiry;
mod groups;
mod monitor;
mod overdue_status;
mod pass;
mod refusals;
mod routes;
mod streams;
mod telemetry;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;

use standby_api::StandbyClusterStatus;
use standby_core::Micros;
use standby_operator_core::observe::{FirstSeen, Volumes};
use standby_operator_core::reconciler::background::BatchDone;
use standby_operator_core::reconciler::limits::{RETRY_MAX_MS, RETRY_MIN_MS};
use standby_operator_core::reconciler::{Input, Reconciler, Requeue, Round};
use standby_operator_core::resources::endpoint_slice::Family;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info, info_span};

use self::background::Written;
use self::backup::BackupPods;
use self::work::WorkDone;
use crate::context::Context;
use crate::controller::apply::{StepError, finalizers, status};
use crate::key::Key;
use crate::limits::DONE_QUEUED_MAX;
use crate::nodes::containment::{Panic, contain};
use crate::nodes::stream::NodeStream;
use crate::nodes::tls::OperatorTls;

/// The task that reconciles one cluster.
pub struct Actor {
    context: Arc<Context>,
    key: Key,
    wake: Arc<Notify>,
    reconciler: Reconciler,
    /// The TLS identity for the node streams, once it is known.
    tls: watch::Sender<Option<Arc<OperatorTls>>>,
    streams: BTreeMap<String, NodeStream>,
    first_seen: FirstSeen,
    volumes: Volumes,
    written: Written,
    backups: BackupPods,
    /// The last round of the running pass.
    last_round: Option<Arc<Round>>,
    done_sender: mpsc::Sender<Done>,
    done: mpsc::Receiver<Done>,
}

/// The result of a task that the actor spawned.
enum Done {
    /// A write of a read-write slice, with the new `resourceVersion`.
    Endpoint(Family, Result<Option<String>, StepError>),
    /// A batch of background work.
    Work(Box<WorkDone>),
    /// A write of an overdue status, with that status if it succeeded.
    Status(Option<(Box<StandbyClusterStatus>, status::Receipt)>),
    /// A batch for a route, the replica groups or the backup pods.
    Batch(Box<BatchDone>),
    /// The task has panicked. The actor then panics too, because it would wait for the result forever.
    Panicked(Panic),
}

impl Actor {
    /// Creates the actor for the cluster `key`.
    #[must_use]
    pub fn new(context: Arc<Context>, key: Key) -> Self {
        let (done_sender, done) = mpsc::channel(DONE_QUEUED_MAX);
        Self {
            wake: context.wakers.of(&key),
            context,
            key,
            reconciler: Reconciler::default(),
            tls: watch::Sender::new(None),
            streams: BTreeMap::new(),
            first_seen: FirstSeen::default(),
            volumes: Volumes::default(),
            written: Written::default(),
            backups: BackupPods::default(),
            last_round: None,
            done_sender,
            done,
        }
    }

    /// Runs until the cluster is deleted or `stop` is canceled. The actor is boxed because a future keeps
    /// room for each place that a value is moved through.
    pub async fn run(mut self: Box<Self>, stop: CancellationToken) {
        if !self.monitor_until_leading(&stop).await {
            return;
        }
        self.context.metrics.per_cluster.track(&self.key);
        while self.wait_while_suspended(&stop).await {
            let span = info_span!(
                "cluster",
                namespace = %self.key.namespace,
                cluster = %self.key.name,
                epoch = self.reconciler.epoch().0
            );
            // Boxed so that an idle actor does not hold the memory for all of a pass's calls.
            let Some(requeue) = Box::pin(self.reconcile()).instrument(span).await else {
                break;
            };
            tokio::select! {
                () = self.wake.notified() => {}
                Some(done) = self.done.recv() => self.on_done(done),
                () = crate::nodes::stream::sleep_until_due(&requeue, &self.streams, self.context.clock) => {}
                () = stop.cancelled() => break,
            }
            while let Ok(done) = self.done.try_recv() {
                self.on_done(done);
            }
        }
        self.context.metrics.forget(&self.key);
    }

    /// Reconciles once. Returns `None` when the cluster is gone and nothing is left to clean up.
    async fn reconcile(&mut self) -> Option<Requeue> {
        let Some(cached) = self.context.caches.cluster(&self.key) else {
            return self.clean_up().await.map(Requeue::after);
        };
        let scratch = cached.as_ref().ok().filter(|copy| copy.expiry().is_some());
        let scratch = scratch.cloned().map(Box::new);
        let mut requeue = self.run_pass(cached).await;
        let round = self.last_round.take();
        let observation = round.as_ref().map(|round| &round.observation);
        let expires_in = match scratch {
            Some(copy) => self.expire(&copy, observation).await,
            None => None,
        };
        requeue.after = expires_in.map_or(requeue.after, |left| left.min(requeue.after));
        Some(requeue)
    }

    /// Releases the view of a deleted cluster. Returns the delay before a retry, or `None` on success.
    async fn clean_up(&self) -> Option<Micros> {
        let released = match finalizers::is_orphan(&self.context, &self.key).await {
            Ok(true) => finalizers::release_view(&self.context, &self.key).await,
            Ok(false) => return Some(Micros::from_millis(RETRY_MIN_MS)),
            Err(error) => Err(error),
        };
        match released {
            Ok(()) => {
                info!("the cluster was deleted");
                None
            }
            Err(error) => {
                telemetry::step_failed(&self.context.metrics, "release", &error);
                Some(Micros::from_millis(RETRY_MAX_MS))
            }
        }
    }

    /// Runs `task` concurrently with the actor and delivers its result between passes.
    fn spawn(&self, task: impl Future<Output = Done> + Send + 'static) {
        let sender = self.done_sender.clone();
        let deliver = async move {
            let done = contain(task).await.unwrap_or_else(Done::Panicked);
            // Sending fails only if the actor has exited.
            let _ = sender.send(done).await;
        };
        tokio::spawn(deliver.in_current_span());
    }

    fn on_done(&mut self, done: Done) {
        match done {
            Done::Endpoint(family, result) => {
                let input =
                    Input::EndpointWritten(family, result.map_err(events::endpoint_failure));
                for effect in self.reconciler.handle(input, self.context.clock.moment()) {
                    self.execute_now(effect);
                }
            }
            Done::Panicked(Panic(message)) => std::panic::resume_unwind(Box::new(message)),
            Done::Work(done) => self.on_work_done(*done),
            Done::Status(status) => self.on_overdue_status_done(status),
            Done::Batch(done) => {
                let now = self.context.clock.now();
                for event in self.reconciler.finish_batch(*done, now) {
                    self.emit(&event);
                }
            }
        }
    }

    fn set_identity(&self, tls: Arc<OperatorTls>) {
        self.tls.send_if_modified(|known| {
            let changed = known.as_ref() != Some(&tls);
            *known = Some(tls);
            changed
        });
    }
}

#[cfg(test)]
mod tests;
