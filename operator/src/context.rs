//! State shared by all of the operator's tasks.

use std::collections::HashMap;
use std::sync::Arc;

use kube::Client;
use kube::runtime::events::Reporter;
use parking_lot::Mutex;
use standby_operator_core::reconciler::balance::Balance;
use standby_operator_core::spec::validate::Settings;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};

use crate::admissions::Admissions;
use crate::clock::Clock;
use crate::http::Readiness;
use crate::k8s::cache::Caches;
use crate::key::Key;
use crate::leader::isolation::Reachability;
use crate::leader::leadership::Leadership;
use crate::metrics::Metrics;

/// Wake-up signals for the cluster actors. Repeated wake-ups coalesce, so nothing queues up.
#[derive(Debug, Default)]
pub struct Wakers(Mutex<HashMap<Key, Arc<Notify>>>);

impl Wakers {
    /// Returns a cluster's waker, creating it on first use.
    #[must_use]
    pub fn of(&self, key: &Key) -> Arc<Notify> {
        self.0.lock().entry(key.clone()).or_default().clone()
    }

    /// Removes a cluster's waker.
    pub fn forget(&self, key: &Key) {
        self.0.lock().remove(key);
    }

    /// Wakes a cluster's actor, if it has one.
    pub fn wake(&self, key: &Key) {
        if let Some(notify) = self.0.lock().get(key) {
            notify.notify_one();
        }
    }

    /// Wakes all actors.
    pub fn wake_all(&self) {
        for notify in self.0.lock().values() {
            notify.notify_one();
        }
    }
}

/// State shared by all of the operator's tasks.
pub struct Context {
    /// Client for single Kubernetes API calls.
    pub client: Client,
    /// Settings from the operator's flags.
    pub settings: Settings,
    /// The host that this replica runs on, if known.
    pub host: Option<String>,
    /// The monotonic clock.
    pub clock: Clock,
    /// Watch caches. They may be stale, so safety must not depend on them.
    pub caches: Caches,
    /// Wake-up signals for the cluster actors.
    pub wakers: Wakers,
    /// The slots of an upgrade of the node image.
    pub admissions: Admissions,
    /// Where the clusters have their roles.
    pub balance: Mutex<Balance<Key>>,
    /// This replica's role in the election.
    pub leadership: Arc<Leadership>,
    /// The hosts on which nodes are reachable.
    pub reachability: Arc<Reachability>,
    /// The source named in emitted Events.
    pub reporter: Reporter,
    /// Limits the number of Events waiting to be sent.
    pub events: Arc<Semaphore>,
    /// Runtime for the node streams. It has a dedicated thread, so other work cannot make a live
    /// node appear silent.
    pub heartbeats: Handle,
    /// Prometheus metrics.
    pub metrics: Arc<Metrics>,
    /// The reasons why this replica is not ready.
    pub readiness: Arc<Readiness>,
}
