//! Calls of the Kubernetes API: each with a timeout, each error with what was tried, and never more at once
//! than the API server answers promptly. What many clusters want at the same time waits here, in line,
//! rather than there: an API server that is swamped answers nobody in time, not even the election.

use std::fmt::Debug;
use std::future::Future;
use std::sync::LazyLock;
use std::time::Duration;

use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::k8s::priority_limiter::{Line, Rank};
use crate::limits::{self, ms};
use crate::metrics::CALLS;

/// The field manager of everything the operator applies.
pub const MANAGER: &str = "standby-operator";
/// The field manager of the role label, which changes apart from the rest of a pod.
pub const MANAGER_ROLE: &str = "standby-operator-role";

/// A call that failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The API server did not answer in time.
    #[error("{what}: no answer within {} ms", .after.as_millis())]
    Timeout {
        /// What was tried.
        what: String,
        /// The limit.
        after: Duration,
    },
    /// The API server, or the way to it, said no.
    #[error("{what}: {source}")]
    Kube {
        /// What was tried.
        what: String,
        /// Why not.
        source: Box<kube::Error>,
    },
}

impl ApiError {
    /// Whether somebody else changed the object first, or made it.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Kube { source, .. } if matches!(&**source, kube::Error::Api(status)
            if status.is_conflict() || status.is_already_exists()))
    }

    /// Whether the API server itself answered: nothing was written then.
    #[must_use]
    pub fn is_answer(&self) -> bool {
        matches!(self, Self::Kube { source, .. } if matches!(&**source, kube::Error::Api(_)))
    }

    /// Whether there is no such object.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Kube { source, .. }
            if matches!(&**source, kube::Error::Api(status) if status.is_not_found()))
    }

    /// Whether we have no right to it.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Kube { source, .. }
            if matches!(&**source, kube::Error::Api(status) if status.is_forbidden()))
    }
}

/// How a call is treated: how long it may take, and whom it lets pass; none: it never waits.
#[derive(Clone, Copy, Debug)]
pub struct Lane {
    limit_ms: u64,
    /// Not answered for so long, a call is made once more beside the first.
    again_ms: Option<u64>,
    rank: Option<Rank>,
}

static LINE: LazyLock<Line> = LazyLock::new(Line::new);

static PATIENCE: Patience = Patience(Mutex::new(None));

/// How long a call may take after others were not answered in time. Where a webhook keeps every write waiting until its own
/// time is up, each would otherwise be given up just before it succeeds, for ever. Reads, which no webhook sees, say
/// nothing about that: it ends with time.
#[derive(Debug)]
struct Patience(Mutex<Option<(Duration, Instant)>>);

impl Patience {
    fn limit(&self, usual: Duration, now: Instant) -> Duration {
        let longer = self.0.lock().filter(|(_, until)| now < *until);
        longer.map_or(usual, |(longer, _)| longer.max(usual))
    }

    /// A call was given up after so long.
    fn gave_up(&self, after: Duration, now: Instant) {
        let doubled = (2 * after).min(ms(limits::API_PATIENT_MS));
        // One that began earlier says nothing against what was learnt since.
        let longer = self.limit(doubled, now);
        *self.0.lock() = Some((longer, now + ms(limits::API_PATIENT_FOR_MS)));
    }
}

impl Lane {
    /// The election's, which sets its own limit and never waits for others.
    #[must_use]
    pub const fn election(limit_ms: u64) -> Self {
        Self {
            limit_ms,
            again_ms: Some(limits::LEASE_AGAIN_MS),
            rank: None,
        }
    }
}

/// The usual.
pub const USUAL: Lane = Lane {
    limit_ms: limits::API_CALL_MS,
    again_ms: None,
    rank: Some(Rank::Usual),
};
/// What a new leader begins with.
pub const FIRST: Lane = Lane {
    limit_ms: limits::API_HOT_CALL_MS,
    again_ms: Some(limits::API_HOT_AGAIN_MS),
    rank: Some(Rank::First),
};
/// The hot path of a failover.
pub const HOT: Lane = Lane {
    limit_ms: limits::API_HOT_CALL_MS,
    again_ms: Some(limits::API_HOT_AGAIN_MS),
    rank: Some(Rank::Failover),
};

/// Runs a call under a limit, once it is its turn.
pub async fn within<T>(
    lane: Lane,
    what: impl Into<String>,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<T, ApiError> {
    let asked = Instant::now();
    let _turn = match lane.rank {
        None => None,
        Some(rank) => {
            let turn = LINE.turn(rank).await;
            CALLS.waited(rank, asked.elapsed());
            if turn.is_none() {
                return Err(ApiError::Timeout {
                    what: what.into(),
                    after: ms(limits::API_LINE_MS),
                });
            }
            turn
        }
    };
    let begun = Instant::now();
    let after = match lane.rank {
        // Its lease sets its limit.
        None => ms(lane.limit_ms),
        Some(_) => PATIENCE.limit(ms(lane.limit_ms), begun),
    };
    let done = tokio::time::timeout(after, call).await;
    if done.is_err() && lane.rank.is_some() {
        PATIENCE.gave_up(after, Instant::now());
    }
    if let Some(rank) = lane.rank {
        CALLS.took(rank, begun.elapsed());
    }
    match done {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(source)) => Err(ApiError::Kube {
            what: what.into(),
            source: Box::new(source),
        }),
        Err(_) => Err(ApiError::Timeout {
            what: what.into(),
            after,
        }),
    }
}

/// Makes a call, and makes it once more beside the first when that is not answered soon, where the lane says so: the first
/// may have gone to an API server that is no more. Only for what does no harm twice: a write that names the version it
/// is based on is carried out once, and the other refused.
pub async fn insist<T, F>(
    lane: Lane,
    what: impl Into<String>,
    call: impl Fn() -> F,
) -> Result<T, ApiError>
where
    F: Future<Output = kube::Result<T>>,
{
    let again = async {
        match lane.again_ms {
            Some(after) => tokio::time::sleep(ms(after)).await,
            None => std::future::pending().await,
        }
        call().await
    };
    let answer = async {
        tokio::select! {
            answer = call() => answer,
            answer = again => answer,
        }
    };
    // On the heap: whoever waits would carry both calls.
    within(lane, what, Box::pin(answer)).await
}

/// Applies a whole object by server-side apply: what it says is what the operator wants.
pub async fn apply<K>(client: &Client, object: &K, lane: Lane) -> Result<K, ApiError>
where
    K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
        + Serialize
        + DeserializeOwned
        + Clone
        + Debug,
{
    let namespace = object.namespace().unwrap_or_default();
    let name = object.name_any();
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let params = PatchParams::apply(MANAGER).force();
    let what = format!("apply {} {name}", K::kind(&()));
    let patch = Patch::Apply(object);
    insist(lane, what, || api.patch(&name, &params, &patch)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_was_given_up_gets_more_time_although_reads_are_answered() {
        let (patience, now, usual) = (Patience(Mutex::new(None)), Instant::now(), ms(2_000));
        assert_eq!(patience.limit(usual, now), usual);
        patience.gave_up(usual, now);
        assert_eq!(patience.limit(usual, now), ms(4_000));
        for _ in 0..9 {
            patience.gave_up(patience.limit(usual, now), now);
        }
        assert_eq!(patience.limit(usual, now), ms(limits::API_PATIENT_MS));
        let later = now + ms(limits::API_PATIENT_FOR_MS);
        assert_eq!(patience.limit(usual, later), usual);
    }
}
