//! Times many concurrent failovers by watching each cluster's view and EndpointSlice.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Client, ResourceExt};
use standby_api::StandbyView;
use tokio::time::{Instant, timeout_at};

use standby_e2e::error::{Error, Result};

/// Timeout for all failovers together.
const FAILOVERS_TIMEOUT: Duration = Duration::from_mins(3);
const LABEL_SERVICE: &str = "kubernetes.io/service-name";

/// The namespace and name of a cluster.
pub type ClusterKey = (String, String);

/// The observed steps of one failover.
#[derive(Clone, Debug, Default)]
pub struct Steps {
    /// The primary that was killed.
    old: String,
    /// When a view with a new primary was recorded.
    recorded: Option<Duration>,
    /// When the read-write endpoint pointed to another pod.
    published: Option<Duration>,
    /// When a view with a new primary and a synchronous standby was recorded.
    synchronous: Option<Duration>,
}

/// A set of concurrent failovers.
pub struct Failovers {
    started: Instant,
    steps: BTreeMap<ClusterKey, Steps>,
}

/// Times in milliseconds after the faults.
#[derive(Clone, Debug, Default)]
pub struct Times {
    /// Until the promotion was recorded.
    pub recorded: Vec<f64>,
    /// Until the endpoint was published.
    pub published: Vec<f64>,
    /// Until a synchronous standby was recorded.
    pub synchronous: Vec<f64>,
}

impl Failovers {
    /// Tracks the given clusters, each with the primary that will be killed.
    pub fn of(primaries: impl IntoIterator<Item = (ClusterKey, String)>) -> Self {
        let steps = |old| Steps {
            old,
            ..Steps::default()
        };
        Self {
            started: Instant::now(),
            steps: primaries
                .into_iter()
                .map(|(key, old)| (key, steps(old)))
                .collect(),
        }
    }

    /// Runs `faults` once the watches are synced, and waits until every failover is complete.
    pub async fn follow(
        mut self,
        client: &Client,
        faults: impl Future<Output = Result<()>>,
    ) -> Result<Times> {
        let views = watcher(
            Api::<StandbyView>::all(client.clone()),
            watcher::Config::default(),
        );
        let slices = watcher(
            Api::<EndpointSlice>::all(client.clone()),
            watcher::Config::default(),
        );
        let mut views = std::pin::pin!(views);
        let mut slices = std::pin::pin!(slices);
        wait_for_sync(&mut views).await?;
        wait_for_sync(&mut slices).await?;
        let mut faults = std::pin::pin!(faults);
        let mut done = false;
        self.started = Instant::now();
        let end = self.started + FAILOVERS_TIMEOUT;
        while !done || !self.all_complete() {
            let next = async {
                tokio::select! {
                    result = &mut faults, if !done => {
                        result?;
                        done = true;
                    }
                    Some(event) = views.next() => {
                        if let Event::Apply(view) = event.map_err(|error| watch_error(&error))? {
                            self.observe_view(&view);
                        }
                    }
                    Some(event) = slices.next() => {
                        if let Event::Apply(slice) = event.map_err(|error| watch_error(&error))? {
                            self.observe_slice(&slice);
                        }
                    }
                }
                Ok::<(), Error>(())
            };
            match timeout_at(end, next).await {
                Ok(result) => result?,
                Err(_) => return Err(self.timeout_error()),
            }
        }
        Ok(self.times())
    }

    fn all_complete(&self) -> bool {
        self.steps
            .values()
            .all(|steps| steps.published.is_some() && steps.synchronous.is_some())
    }

    fn timeout_error(&self) -> Error {
        let late = self
            .steps
            .iter()
            .filter(|(_, steps)| steps.published.is_none() || steps.synchronous.is_none());
        let late: Vec<String> = late
            .map(|((namespace, name), steps)| format!("{namespace}/{name}: {steps:?}"))
            .collect();
        Error::Timeout {
            what: format!("{} failovers to complete", self.steps.len()),
            waited: FAILOVERS_TIMEOUT,
            last: late.join("; "),
        }
    }

    fn observe_view(&mut self, view: &StandbyView) {
        let after = self.started.elapsed();
        let key = (view.namespace().unwrap_or_default(), view.name_any());
        let Some(steps) = self.steps.get_mut(&key) else {
            return;
        };
        let primary = view.spec.primary.split('/').next().unwrap_or_default();
        if primary == steps.old {
            return;
        }
        steps.recorded.get_or_insert(after);
        if !view.spec.synchronous.is_empty() {
            steps.synchronous.get_or_insert(after);
        }
    }

    fn observe_slice(&mut self, slice: &EndpointSlice) {
        let after = self.started.elapsed();
        let service = slice.labels().get(LABEL_SERVICE);
        let Some(name) = service.and_then(|service| service.strip_suffix("-rw")) else {
            return;
        };
        let key = (slice.namespace().unwrap_or_default(), name.to_owned());
        // The slice holds the primary or is empty.
        let target = slice
            .endpoints
            .iter()
            .flatten()
            .next()
            .and_then(|endpoint| endpoint.target_ref.as_ref());
        let pod = target.and_then(|target| target.name.clone());
        if let (Some(steps), Some(pod)) = (self.steps.get_mut(&key), pod)
            && pod != steps.old
        {
            steps.published.get_or_insert(after);
        }
    }

    fn times(&self) -> Times {
        let all = |of: fn(&Steps) -> Option<Duration>| {
            let times = self.steps.values().filter_map(of);
            times.map(|time| time.as_secs_f64() * 1_000.0).collect()
        };
        Times {
            recorded: all(|steps| steps.recorded),
            published: all(|steps| steps.published),
            synchronous: all(|steps| steps.synchronous),
        }
    }
}

fn watch_error(error: &watcher::Error) -> Error {
    Error::Unexpected(format!("the benchmark's watch failed: {error}"))
}

/// Skips a watch's initial list.
async fn wait_for_sync<K>(
    events: &mut (impl futures::Stream<Item = watcher::Result<Event<K>>> + Unpin),
) -> Result<()> {
    while let Some(event) = events.next().await {
        if matches!(event.map_err(|error| watch_error(&error))?, Event::InitDone) {
            return Ok(());
        }
    }
    Err(Error::Unexpected("the benchmark's watch closed".to_owned()))
}
