//! One watch stream to one server, with a log of everything received on it.

use std::collections::BTreeMap;
use std::time::Duration;

use standby_etcd::pb::etcdserverpb::watch_client::WatchClient;
use standby_etcd::pb::etcdserverpb::watch_request::RequestUnion;
use standby_etcd::pb::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use standby_etcd::pb::mvccpb::Event;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::json_channel::Channel;

/// Every stream watches this key under this ID, to show how far delivery has progressed.
pub const MARKER: &str = "~marker";
pub const MARKER_WATCH: i64 = 1_000_000;
/// Timeout of every wait.
pub const WAIT_LIMIT: Duration = Duration::from_secs(10);

/// A response to a create or cancel request.
#[derive(Clone, Debug, PartialEq)]
pub struct Control {
    pub watch_id: i64,
    pub created: bool,
    pub canceled: bool,
    pub reason: String,
    pub revision: i64,
}

/// Everything received for one watch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    pub events: Vec<Event>,
    /// The compaction that ended it: `compact_revision`, the reason and the header's revision.
    pub compacted: Option<(i64, String, i64)>,
}

/// Everything received on a stream.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub controls: Vec<Control>,
    /// By watch ID, with one entry for each time the ID was created.
    pub watches: BTreeMap<i64, Vec<Seen>>,
    /// Watch ID and revision of each progress notification.
    pub progress: Vec<(i64, i64)>,
    /// Protocol violations.
    pub violations: Vec<String>,
    pub ended: Option<String>,
}

impl Log {
    fn take(&mut self, response: WatchResponse) {
        let id = response.watch_id;
        let revision = response
            .header
            .as_ref()
            .map_or(-1, |header| header.revision);
        if response.compact_revision != 0 {
            let seen = self.watches.get_mut(&id).and_then(|all| all.last_mut());
            let seen = seen.expect("a watch is created before it ends");
            seen.compacted = Some((response.compact_revision, response.cancel_reason, revision));
            return;
        }
        if response.created || response.canceled {
            if response.created && !response.canceled {
                self.watches.entry(id).or_default().push(Seen::default());
            }
            let WatchResponse {
                created,
                canceled,
                cancel_reason: reason,
                ..
            } = response;
            self.controls.push(Control {
                watch_id: id,
                created,
                canceled,
                reason,
                revision,
            });
            return;
        }
        if response.events.is_empty() {
            self.progress.push((id, revision));
            return;
        }
        let Some(seen) = self.watches.get_mut(&id).and_then(|all| all.last_mut()) else {
            self.violations
                .push(format!("events for watch {id}, which was not created"));
            return;
        };
        let modified = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let first = modified(&response.events[0]);
        let last = response.events.last().map(modified);
        if seen
            .events
            .last()
            .map(modified)
            .is_some_and(|before| before >= first)
        {
            self.violations.push(format!(
                "watch {id}: revision {first} is split or out of order"
            ));
        }
        if last > Some(revision) {
            self.violations.push(format!(
                "watch {id}: header's revision {revision} is below an event's"
            ));
        }
        seen.events.extend(response.events);
    }
}

/// An open stream.
pub struct Stream {
    requests: mpsc::Sender<WatchRequest>,
    pub log: watch::Receiver<Log>,
}

impl Stream {
    /// Opens a stream and creates the marker watch.
    pub async fn open(client: &mut WatchClient<Channel>) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let marker = WatchCreateRequest {
            key: MARKER.into(),
            watch_id: MARKER_WATCH,
            ..WatchCreateRequest::default()
        };
        let (sender, log) = watch::channel(Log::default());
        let mut stream = Self { requests, log };
        // Queue the first request, so that it is sent with the call.
        stream.send(RequestUnion::CreateRequest(marker)).await;
        let response = client
            .watch(ReceiverStream::new(receiver))
            .await
            .expect("open a watch stream");
        let mut responses = response.into_inner();
        tokio::spawn(async move {
            loop {
                match responses.message().await {
                    Ok(Some(response)) => sender.send_modify(|log| log.take(response)),
                    end => {
                        sender.send_modify(|log| log.ended = Some(format!("{end:?}")));
                        return;
                    }
                }
            }
        });
        stream
            .until("the marker's watch", |log| !log.controls.is_empty())
            .await;
        stream
    }

    pub async fn send(&self, request: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(request),
        };
        self.requests
            .send(request)
            .await
            .expect("the stream is open");
    }

    /// Waits until the log satisfies `condition`, or panics on timeout.
    pub async fn until(&mut self, what: &str, condition: impl FnMut(&Log) -> bool) {
        let satisfied = self.try_until(WAIT_LIMIT, condition).await;
        assert!(
            satisfied,
            "timed out waiting for {what}; the log is {:#?}",
            self.log.borrow()
        );
    }

    /// Waits until the log satisfies `condition`. Returns `false` on timeout.
    pub async fn try_until(
        &mut self,
        limit: Duration,
        condition: impl FnMut(&Log) -> bool,
    ) -> bool {
        tokio::time::timeout(limit, self.log.wait_for(condition))
            .await
            .is_ok_and(|log| log.is_ok())
    }

    /// Waits for the marker's put at `revision`.
    pub async fn until_marker(&mut self, revision: i64) {
        let at = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        self.until("the marker", |log| {
            let seen = log.watches[&MARKER_WATCH].last();
            seen.and_then(|seen| seen.events.last())
                .is_some_and(|event| at(event) >= revision)
        })
        .await;
    }
}
