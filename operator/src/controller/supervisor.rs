//! Runs one actor per cluster, and wakes actors when their objects or this replica's role change.
//! The loop makes no API calls itself, because a slow call would delay all wake-ups.

use std::collections::HashSet;
use std::sync::Arc;

use standby_operator_core::reconciler::limits::RETRY_MAX_MS;
use standby_operator_core::status::after_internal_error;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, warn};

use crate::context::Context;
use crate::controller::actor::Actor;
use crate::controller::apply::{finalizers, status};
use crate::k8s::cache::Change;
use crate::k8s::call::BACKGROUND;
use crate::key::Key;
use crate::leader::leadership::Role;
use crate::limits::ms;
use crate::nodes::containment::contain;

/// Runs the actors until `stop` is canceled.
pub async fn run(context: Arc<Context>, stop: CancellationToken) {
    let mut changes = context.caches.changes();
    let mut roles = context.leadership.roles();
    let mut actors = Actors::new(context, stop.clone());
    actors.role_changed();
    let mut ticks = tokio::time::interval(ms(RETRY_MAX_MS));
    loop {
        tokio::select! {
            change = changes.recv() => match change {
                Ok(Change::Cluster(key)) => actors.changed(key),
                Ok(Change::Host) => actors.context.wakers.wake_all(),
                Ok(Change::Everything) | Err(RecvError::Lagged(_)) => actors.sync_all(),
                Err(RecvError::Closed) => return,
            },
            Ok(()) = roles.changed() => actors.role_changed(),
            Some(finished) = actors.running.join_next() => actors.finished(finished),
            // No wake-up is needed: actors requeue themselves.
            _ = ticks.tick() => actors.start_all(),
            () = stop.cancelled() => break,
        }
    }
    while actors.running.join_next().await.is_some() {}
}

/// Releases orphaned views one at a time, since this is not urgent.
async fn release_all(context: Arc<Context>, orphans: Vec<Key>) {
    for key in orphans {
        if let Err(error) = finalizers::release_orphan(&context, &key).await {
            warn!(namespace = %key.namespace, cluster = %key.name, %error,
                "failed to release the view of a deleted cluster");
        }
    }
}

struct Actors {
    context: Arc<Context>,
    stop: CancellationToken,
    running: JoinSet<Key>,
    known: HashSet<Key>,
    /// The background task that releases orphaned views. At most one runs at a time.
    releasing: Option<AbortOnDropHandle<()>>,
}

impl Actors {
    fn new(context: Arc<Context>, stop: CancellationToken) -> Self {
        Self {
            context,
            stop,
            running: JoinSet::new(),
            known: HashSet::new(),
            releasing: None,
        }
    }

    fn leads(&self) -> bool {
        self.context.leadership.role() == Role::Leader
    }

    fn role_changed(&mut self) {
        self.context.metrics.is_leader.set(self.leads().into());
        self.sync_all();
    }

    /// Starts missing actors and wakes all of them. Used after changes were missed.
    fn sync_all(&mut self) {
        self.start_all();
        self.context.wakers.wake_all();
    }

    /// Starts missing actors and releases orphaned views.
    fn start_all(&mut self) {
        for key in self.context.caches.keys() {
            self.start(key);
        }
        self.release_orphans();
    }

    /// Releases views whose cluster was deleted while no operator was running. Orphans that appear
    /// while the task is running are left for its next run.
    fn release_orphans(&mut self) {
        let current = self.releasing.as_ref();
        if !self.leads() || current.is_some_and(|task| !task.is_finished()) {
            return;
        }
        let mut orphans = self.context.caches.terminating_views();
        orphans.retain(|key| !self.known.contains(key));
        self.releasing = (!orphans.is_empty()).then(|| {
            let task = release_all(self.context.clone(), orphans);
            AbortOnDropHandle::new(tokio::spawn(task))
        });
    }

    fn changed(&mut self, key: Key) {
        if self.known.contains(&key) {
            self.context.wakers.wake(&key);
        } else if self.context.caches.cluster(&key).is_some() {
            self.start(key);
        }
    }

    fn start(&mut self, key: Key) {
        if !self.known.insert(key.clone()) {
            return;
        }
        let actor = Box::new(Actor::new(self.context.clone(), key.clone()));
        let context = self.context.clone();
        let stop = self.stop.clone();
        self.running.spawn(async move {
            supervise(&context, &key, Box::pin(actor.run(stop.clone())), &stop).await;
            key
        });
    }

    fn finished(&mut self, finished: Result<Key, tokio::task::JoinError>) {
        // Actors are canceled only together with this loop, and their panics are contained.
        let Ok(key) = finished else { return };
        self.known.remove(&key);
        self.context.wakers.forget(&key);
        self.context.reachability.forget(&key);
        self.context.balance.lock().forget(&key);
        if self.context.caches.cluster(&key).is_none() {
            self.context.metrics.forget(&key);
        } else if !self.stop.is_cancelled() {
            // The actor has panicked, or a new resource has taken the name.
            self.start(key);
        }
    }
}

/// Runs an actor. A panic means a broken invariant. The cluster is then marked as stalled, and after a
/// pause this returns, so that a new actor starts from what the API server and the nodes know.
async fn supervise(
    context: &Context,
    key: &Key,
    actor: impl Future<Output = ()>,
    stop: &CancellationToken,
) {
    let Err(panic) = contain(actor).await else {
        return;
    };
    error!(namespace = %key.namespace, cluster = %key.name, %panic, "restarting a cluster's actor");
    context.leadership.set_silent_host(key, None);
    context.reachability.forget(key);
    if context.leadership.role() == Role::Leader
        && let Some(Ok(resource)) = context.caches.cluster(key)
    {
        let stalled = after_internal_error(&resource, &panic.0, context.clock.moment().wall);
        let report = status::write(context, key, &stalled, BACKGROUND);
        // This step is contained too, because the stored status may be what caused the panic.
        if let Ok(Err(error)) = contain(Box::pin(report)).await {
            warn!(%error, "cannot mark the cluster as stalled");
        }
    }
    stop.run_until_cancelled(tokio::time::sleep(ms(RETRY_MAX_MS)))
        .await;
}

#[cfg(test)]
mod tests;
