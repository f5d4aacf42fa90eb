//! The history of one run, in the JSON format that the checker (`e2e/go/judge`) reads.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Instant;

use serde::{Deserialize, Serialize};

use standby_workload::{Gap, now_us};

/// The prefix of every key.
pub(super) const PREFIX: &str = "k/";
/// The exclusive end of the key range.
pub(super) const PREFIX_END: &str = "k0";

/// The type of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Write a key.
    Put,
    /// Delete a key.
    Delete,
    /// Write a key if its mod revision is the expected one.
    Swap,
    /// A linearizable read of a key or a range.
    Read,
}

/// A request and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The sender's ID. A client's requests never overlap.
    pub client: u64,
    /// The send time, in nanoseconds since the start of the run.
    pub call: i64,
    /// The time of the response or timeout.
    #[serde(rename = "return")]
    pub returned: i64,
    /// The type of the request.
    pub kind: Kind,
    /// The key.
    pub key: String,
    /// The range end of a read; empty for a single key.
    pub end: String,
    /// The value, unique among all writes of the run.
    pub value: String,
    /// The mod revision that a swap expects; 0 expects the key to be absent.
    pub expected: i64,
    /// The revision to read at; 0 is the latest.
    pub revision: i64,
    /// The response. Without one, the request may or may not have taken effect.
    pub answer: Option<Answer>,
    /// The error, if there is no response.
    #[serde(rename = "doubt")]
    pub error_message: String,
}

/// The response to a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The revision in the response header.
    pub revision: i64,
    /// The result of a read.
    pub pairs: Vec<Pair>,
    /// The number of keys that a read matched.
    pub count: i64,
    /// The number of keys deleted.
    pub deleted: i64,
    /// Whether a swap's comparison succeeded.
    pub succeeded: bool,
}

/// A key-value pair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The mod revision.
    pub revision: i64,
    /// The number of writes since the key was created.
    pub version: i64,
}

impl From<&etcd_client::KeyValue> for Pair {
    fn from(pair: &etcd_client::KeyValue) -> Self {
        Self {
            key: String::from_utf8_lossy(pair.key()).into_owned(),
            value: String::from_utf8_lossy(pair.value()).into_owned(),
            revision: pair.mod_revision(),
            version: pair.version(),
        }
    }
}

/// One stream of a watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The watcher's client ID.
    pub client: u64,
    /// The watched prefix.
    pub key: String,
    /// The start revision.
    pub revision: i64,
    /// The responses received.
    pub responses: Vec<Response>,
}

/// One response on a watch stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The revision in the response header.
    pub revision: i64,
    /// Whether this is a progress notification.
    pub progress: bool,
    /// Its events.
    pub events: Vec<Event>,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The key.
    pub key: String,
    /// The new value.
    pub value: String,
    /// Whether the key was deleted.
    pub deleted: bool,
    /// The revision of the change.
    pub revision: i64,
    /// Whether the change created the key.
    pub created: bool,
    /// The previous key-value pair, if the watch included it.
    pub previous: Option<Pair>,
}

impl Event {
    /// Converts a watch event. Returns `None` for one without a key, which no server sends.
    pub fn of(event: &etcd_client::Event) -> Option<Self> {
        let pair = event.kv()?;
        let deleted = event.event_type() == etcd_client::EventType::Delete;
        Some(Self {
            key: String::from_utf8_lossy(pair.key()).into_owned(),
            value: String::from_utf8_lossy(pair.value()).into_owned(),
            deleted,
            revision: pair.mod_revision(),
            created: !deleted && pair.create_revision() == pair.mod_revision(),
            previous: event.prev_kv().map(Pair::from),
        })
    }
}

/// All events that one node returns at the end of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLog {
    /// The node.
    pub node: String,
    /// The events, from the first revision on.
    pub events: Vec<Event>,
}

/// Everything that the clients of one run observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// All requests.
    pub operations: Vec<Operation>,
    /// All watch streams.
    pub watches: Vec<Watch>,
    /// Each node's final event log.
    pub logs: Vec<NodeLog>,
    /// The clients whose watch must reach the last revision.
    #[serde(rename = "arrive")]
    pub must_catch_up: Vec<u64>,
}

/// The way of a request to the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Through `-rw`, or to one node's client port.
    Direct,
    /// Through `-ha`. These writes do not count as progress, because some faults block only the
    /// direct way, and their tests expect writes to stall.
    Forwarded,
}

#[derive(Default)]
struct Recording {
    record: Record,
    /// The times of acknowledged direct writes, in microseconds since the Unix epoch.
    acknowledged_us: Vec<i64>,
    /// The number of acknowledged forwarded writes.
    forwarded: usize,
    /// The error of the last forwarded request that failed.
    forwarding_error: String,
    /// The last revision that each watcher has seen.
    seen: BTreeMap<u64, i64>,
}

/// Collects the history while the load runs.
pub(super) struct Recorder {
    started: Instant,
    clients: AtomicU64,
    values: AtomicU64,
    newest: AtomicI64,
    recording: Mutex<Recording>,
}

impl Recorder {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            clients: AtomicU64::new(0),
            values: AtomicU64::new(0),
            newest: AtomicI64::new(1),
            recording: Mutex::default(),
        }
    }

    /// Monotonic nanoseconds since the start of the run.
    pub(super) fn now(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(i64::MAX)
    }

    /// Allocates a client ID.
    pub(super) fn client(&self) -> u64 {
        self.clients.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Generates a unique value.
    pub(super) fn value(&self) -> String {
        format!("v{}", self.values.fetch_add(1, Ordering::Relaxed))
    }

    /// The highest revision in any response so far.
    pub(super) fn newest(&self) -> i64 {
        self.newest.load(Ordering::Relaxed)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Recording) -> T) -> T {
        change(
            &mut self
                .recording
                .lock()
                .expect("the history lock is not poisoned"),
        )
    }

    pub(super) fn operation(&self, operation: Operation, route: Route) {
        if let Some(answer) = &operation.answer {
            self.newest.fetch_max(answer.revision, Ordering::Relaxed);
        }
        let acknowledged = operation.kind != Kind::Read && operation.answer.is_some();
        self.change(|recording| {
            match route {
                Route::Direct if acknowledged => recording.acknowledged_us.push(now_us()),
                Route::Forwarded if acknowledged => recording.forwarded += 1,
                Route::Forwarded if operation.answer.is_none() => {
                    recording
                        .forwarding_error
                        .clone_from(&operation.error_message);
                }
                _ => {}
            }
            recording.record.operations.push(operation);
        });
    }

    /// Appends a response to the watcher's latest stream.
    pub(super) fn response(&self, client: u64, response: Response) {
        self.change(|recording| {
            if let Some(last) = response.events.last() {
                recording.seen.insert(client, last.revision);
            }
            let watches = recording.record.watches.iter_mut().rev();
            if let Some(watch) = watches.into_iter().find(|watch| watch.client == client) {
                watch.responses.push(response);
            }
        });
    }

    pub(super) fn watch(&self, watch: Watch) {
        self.change(|recording| recording.record.watches.push(watch));
    }

    pub(super) fn seen(&self, client: u64) -> i64 {
        self.change(|recording| recording.seen.get(&client).copied().unwrap_or(1))
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.change(|recording| recording.acknowledged_us.len())
    }

    pub(super) fn forwarded(&self) -> usize {
        self.change(|recording| recording.forwarded)
    }

    pub(super) fn last_forwarding_error(&self) -> String {
        self.change(|recording| recording.forwarding_error.clone())
    }

    pub(super) fn last_acknowledged_us(&self) -> i64 {
        self.change(|recording| recording.acknowledged_us.last().copied().unwrap_or(0))
    }

    pub(super) fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        self.change(|recording| Gap::longest(&recording.acknowledged_us, since_us))
    }

    pub(super) fn take(&self) -> Record {
        self.change(|recording| std::mem::take(&mut recording.record))
    }
}
