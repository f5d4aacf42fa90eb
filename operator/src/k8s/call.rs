//! Kubernetes API calls with a timeout, a priority and an error that names the operation.
//!
//! Calls queue here instead of at the API server, because an overloaded API server also delays
//! lease renewals.

use std::fmt::Debug;
use std::future::Future;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use standby_core::Micros;
use standby_operator_core::reconciler::ApiTimeout;
use standby_operator_core::reconciler::limits::{API_TIMEOUT_MS, API_URGENT_TIMEOUT_MS};
use tokio::time::Instant;

use crate::clock::Clock;
use crate::k8s::find::{Find as _, is_absent};
use crate::k8s::hedge::{Budget, hedge};
use crate::k8s::priority_limiter::{Priority, PriorityLimiter};
use crate::limits::{self, duration, ms};
use crate::metrics::CALLS;

/// Field manager for everything the operator applies.
pub const MANAGER: &str = "standby-operator";
/// Field manager for the role label, which changes independently of the rest of the pod.
pub const MANAGER_ROLE: &str = "standby-operator-role";

/// A failed API call.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The API server did not respond in time.
    #[error("{what}: no response within {} ms", .after.as_millis())]
    Timeout {
        /// The operation that was attempted.
        what: String,
        /// The timeout that applied.
        after: Duration,
    },
    /// The API server returned an error, or the connection failed.
    #[error("{what}: {}", describe(.source))]
    Kube {
        /// The operation that was attempted.
        what: String,
        /// The underlying error.
        source: Box<kube::Error>,
    },
}

impl ApiError {
    /// Whether another client modified or created the object first.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Kube { source, .. } if is_conflict(source))
    }

    /// Whether the API server rejected the request, in which case nothing was written.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        matches!(self, Self::Kube { source, .. } if is_rejection(source))
    }

    /// Whether the object does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Kube { source, .. } if is_absent(source))
    }

    /// Whether the operator lacks permission.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Kube { source, .. }
            if matches!(&**source, kube::Error::Api(status) if status.is_forbidden()))
    }
}

/// Timeout, hedging and priority of a call. A call without a priority bypasses the limiter.
#[derive(Clone, Copy, Debug)]
pub struct CallPolicy {
    timeout_ms: u64,
    /// How many concurrent requests [`call_hedged`] may send.
    attempts: u32,
    priority: Option<Priority>,
}

static LIMITER: LazyLock<PriorityLimiter> = LazyLock::new(PriorityLimiter::new);
static HEDGES: LazyLock<Budget> = LazyLock::new(Budget::default);

/// Shared by all calls, because a slow API server or webhook affects all clusters.
static TIMEOUT: LazyLock<Mutex<ApiTimeout>> = LazyLock::new(Mutex::default);
static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::start);

impl CallPolicy {
    /// Whether a request may be sent more than once.
    #[must_use]
    pub const fn is_hedged(self) -> bool {
        self.attempts > 1
    }

    /// Policy for leader election: the caller sets the timeout, and the call never queues.
    #[must_use]
    pub const fn election(timeout_ms: u64) -> Self {
        Self {
            timeout_ms,
            attempts: limits::API_ATTEMPTS_MAX,
            priority: None,
        }
    }
}

/// Only the timeout ends the attempts of an urgent call, however far it was raised. An etcd without a
/// leader swallows every write, so only one that is sent after the election succeeds.
const ATTEMPTS_UNTIL_DEADLINE: u32 = u32::MAX;

/// Policy for background work.
pub const BACKGROUND: CallPolicy = CallPolicy {
    timeout_ms: API_TIMEOUT_MS,
    attempts: 1,
    priority: Some(Priority::Background),
};
/// Policy for a status that cannot wait for the background work.
pub const OVERDUE_STATUS: CallPolicy = CallPolicy {
    priority: Some(Priority::Status),
    ..BACKGROUND
};
/// Policy for the first calls that a new leader makes for each cluster.
pub const TAKEOVER: CallPolicy = CallPolicy {
    timeout_ms: API_URGENT_TIMEOUT_MS,
    attempts: ATTEMPTS_UNTIL_DEADLINE,
    priority: Some(Priority::Takeover),
};
/// Policy for calls that a failover waits for.
pub const FAILOVER: CallPolicy = CallPolicy {
    timeout_ms: API_URGENT_TIMEOUT_MS,
    attempts: ATTEMPTS_UNTIL_DEADLINE,
    priority: Some(Priority::Failover),
};

/// Policy for pointing a Service to a new primary.
pub const ENDPOINT: CallPolicy = CallPolicy {
    priority: Some(Priority::Endpoint),
    ..FAILOVER
};

/// Waits for a permit from the limiter, then runs `call` with a timeout.
pub async fn call_api<T>(
    policy: CallPolicy,
    what: impl Into<String>,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<T, ApiError> {
    let queued_at = Instant::now();
    let _permit = match policy.priority {
        None => None,
        Some(priority) => {
            let permit = LIMITER.acquire(priority).await;
            CALLS.queued(priority, queued_at.elapsed());
            if permit.is_none() {
                return Err(ApiError::Timeout {
                    what: what.into(),
                    after: ms(limits::API_QUEUE_TIMEOUT_MS),
                });
            }
            permit
        }
    };
    let started = Instant::now();
    let base = Micros::from_millis(policy.timeout_ms);
    let timeout = match policy.priority {
        // Election calls derive their timeout from the lease.
        None => base,
        Some(_) => TIMEOUT.lock().current(base, CLOCK.now()),
    };
    let done = tokio::time::timeout(duration(timeout), call).await;
    if done.is_err() && policy.priority.is_some() {
        TIMEOUT.lock().on_timeout(timeout, CLOCK.now());
    }
    if let Some(priority) = policy.priority {
        CALLS.duration(priority, started.elapsed());
    }
    match done {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(source)) => Err(ApiError::Kube {
            what: what.into(),
            source: Box::new(source),
        }),
        Err(_) => Err(ApiError::Timeout {
            what: what.into(),
            after: duration(timeout),
        }),
    }
}

/// Like [`call_api`], but sends further, concurrent requests while there is no response, if the policy asks
/// for it. An earlier one may have gone to an API server that is down, or to an etcd leader that is.
///
/// Use only for requests that are safe to repeat. Of two writes with the same `resourceVersion`,
/// one succeeds and the other conflicts.
pub async fn call_hedged<T, F>(
    policy: CallPolicy,
    what: impl Into<String>,
    call: impl Fn() -> F,
) -> Result<T, ApiError>
where
    F: Future<Output = kube::Result<T>>,
{
    let interval = ms(policy.timeout_ms) / limits::API_ATTEMPTS_MAX;
    let is_final = |result: &kube::Result<T>| match result {
        // The API server sheds this attempt, but may still answer another.
        Err(kube::Error::Api(status)) if status.code == 429 => false,
        Err(error) => is_rejection(error),
        Ok(_) => true,
    };
    // The clusters' calls must not use up the attempts that keep the lease.
    let budget = policy.priority.map(|_| &*HEDGES);
    let response = hedge(call, policy.attempts, interval, budget, is_final);
    call_api(policy, what, response).await
}

/// Creates or replaces `object` with `write`, like [`call_hedged`].
///
/// An attempt can conflict with another one whose response is late or lost. So the object is then read,
/// and the write has succeeded if that has the same spec and annotations.
pub async fn write_hedged<K, F>(
    policy: CallPolicy,
    what: &str,
    api: &Api<K>,
    object: &K,
    write: impl Fn() -> F,
) -> Result<K, ApiError>
where
    K: Resource + Serialize + DeserializeOwned + Clone + Debug,
    F: Future<Output = kube::Result<K>>,
{
    // In JSON, times have the precision that the API server stores.
    let spec = |object: &K| serde_json::json!(object)["spec"].take();
    let is_written = |stored: &K| {
        object.uid().is_none_or(|uid| stored.uid() == Some(uid))
            && stored.annotations() == object.annotations()
            && spec(stored) == spec(object)
    };
    let attempts = AtomicU32::new(0);
    let attempt = || async {
        attempts.fetch_add(1, Ordering::Relaxed);
        match write().await {
            Err(error) if is_conflict(&error) && attempts.load(Ordering::Relaxed) > 1 => {
                let stored = api.find(&object.name_any()).await;
                stored.ok().flatten().filter(is_written).ok_or(error)
            }
            result => result,
        }
    };
    call_hedged(policy, what, attempt).await
}

/// The text of an error. kube's own text for a response also has a dump of the whole `Status`.
pub fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.to_string(),
        other => other.to_string(),
    }
}

/// A server error may follow a write that etcd still commits, so its outcome is unknown. The exception
/// is a failed admission webhook, which runs before anything is stored.
fn is_rejection(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code < 500 || status.message.contains("webhook"))
}

fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.is_conflict() || status.is_already_exists())
}

#[cfg(test)]
mod tests;
