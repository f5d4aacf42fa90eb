//! The watchers of the checked load, one through each Service and one per node, and the final dump
//! of each node's events.

use std::sync::Arc;

use etcd_client::{Client, WatchOptions, WatchResponse};
use tokio::sync::watch as signal;
use tokio::time::{sleep, timeout};

use super::client::Nodes;
use super::record::{Event, NodeLog, PREFIX, Recorder, Response, Watch};
use crate::error::{Error, Result};
use crate::limits::{CHECK_TIMEOUT, PINNED_PAUSE};
use standby_workload::Target;

/// The endpoint that a watcher connects to.
pub(super) enum Endpoint {
    /// A Service.
    Service(Target),
    /// One node, at its pod's current address.
    Node(String, Nodes),
}

impl Endpoint {
    fn target(&self) -> Option<Target> {
        match self {
            Self::Service(target) => Some(target.clone()),
            Self::Node(name, nodes) => nodes.borrow().get(name).cloned(),
        }
    }
}

/// Watches until stopped, resuming after the last seen revision.
pub(super) async fn run(
    at: Endpoint,
    client: u64,
    recorder: Arc<Recorder>,
    mut stop: signal::Receiver<bool>,
) {
    let mut next = 2;
    while !*stop.borrow() {
        if let Some(target) = at.target() {
            tokio::select! {
                // Reopen the stream however it ended.
                _ = follow(&target, &mut next, client, &recorder) => {}
                _ = stop.changed() => return,
            }
        }
        sleep(PINNED_PAUSE).await;
    }
}

async fn follow(target: &Target, next: &mut i64, client: u64, recorder: &Recorder) -> Result<()> {
    let mut connection = target.watch_client().await?;
    let from = WatchOptions::new()
        .with_prefix()
        .with_prev_key()
        .with_progress_notify()
        .with_start_revision(*next);
    let mut stream = connection.watch(PREFIX, Some(from)).await?;
    let mut started = false;
    while let Some(answer) = stream.message().await? {
        if answer.canceled() {
            return Err(canceled_error(&answer));
        }
        if answer.created() {
            continue;
        }
        if !started {
            recorder.watch(Watch {
                client,
                key: PREFIX.to_owned(),
                revision: *next,
                responses: Vec::new(),
            });
            started = true;
        }
        let response = Response {
            revision: answer
                .header()
                .map_or(0, etcd_client::ResponseHeader::revision),
            progress: answer.events().is_empty(),
            events: answer.events().iter().filter_map(Event::of).collect(),
        };
        if let Some(last) = response.events.last() {
            *next = last.revision + 1;
        }
        recorder.response(client, response);
    }
    Ok(())
}

fn canceled_error(answer: &WatchResponse) -> Error {
    Error::Unexpected(format!(
        "watch canceled: {} (compacted at {})",
        answer.cancel_reason(),
        answer.compact_revision()
    ))
}

/// Fetches a node's events up to revision `last`.
pub(super) async fn log_of(node: &str, target: &Target, last: i64) -> Result<NodeLog> {
    let mut connection = target.watch_client().await?;
    let events = timeout(CHECK_TIMEOUT, read_events(&mut connection, last));
    let events = events.await.map_err(|_| Error::Timeout {
        what: format!("{node} to return all events up to revision {last}"),
        waited: CHECK_TIMEOUT,
        last: String::new(),
    })??;
    Ok(NodeLog {
        node: node.to_owned(),
        events,
    })
}

async fn read_events(connection: &mut Client, last: i64) -> Result<Vec<Event>> {
    let all = WatchOptions::new().with_all_keys().with_start_revision(2);
    let mut stream = connection.watch("", Some(all)).await?;
    let mut events: Vec<Event> = Vec::new();
    while events.last().map_or(1, |event| event.revision) < last {
        let answer = stream.message().await?;
        let answer =
            answer.ok_or_else(|| Error::Unexpected("the watch stream closed".to_owned()))?;
        if answer.canceled() {
            return Err(canceled_error(&answer));
        }
        events.extend(answer.events().iter().filter_map(Event::of));
    }
    Ok(events)
}
