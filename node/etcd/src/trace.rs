//! Collects what the request log and `top` report about a client's call.
//!
//! The services note the user and the key in the call's [`Trace`]. The notes are evaluated when the
//! call ends, even if its client has canceled it.

mod access;
mod audit;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use smallvec::SmallVec;
use standby_diagnosis::text::{escape, shorten};
use standby_diagnosis::top::{Load, Source};
use standby_interface::limits::SLOW_REQUEST;
use standby_interface::request_log::{self, Kind, TARGET};
use tonic::Code;

pub(crate) use audit::{AuthChange, Deletions, TxnStep, deleted_at};

/// The methods that wait for other clients by design.
const WAITING_METHODS: [&str; 2] = ["Lock", "Campaign"];
const WRITING_METHODS: [&str; 3] = ["Put", "DeleteRange", "Txn"];

/// The notes about one call, and the connection that it came from.
pub(crate) struct Trace {
    source: Arc<Source>,
    notes: Mutex<Notes>,
}

/// Keys are copied, because a slice would keep the whole request in memory.
#[derive(Default)]
struct Notes {
    user: Option<Arc<[u8]>>,
    key: Option<SmallVec<u8, 64>>,
    range_end: Vec<u8>,
    answer: Answer,
    /// The sizes of the messages, while `top` runs.
    received_bytes: u64,
    sent_bytes: u64,
}

/// The parts of a response that the log prints.
#[derive(Clone, Copy, Default)]
pub(crate) struct Answer {
    /// The number of keys that were returned or deleted.
    pub count: Option<i64>,
    pub revision: Option<i64>,
}

/// The origin of a request, as the log prints it. Both fields are `None` for the node's own
/// requests.
#[derive(Clone, Default)]
struct Author {
    address: Option<String>,
    user: Option<String>,
}

impl Trace {
    pub(crate) fn new(source: Arc<Source>) -> Self {
        let notes = Mutex::default();
        Self { source, notes }
    }

    pub(crate) fn note_user(&self, name: &str) {
        self.notes.lock().user = Some(self.source.set_user(name));
    }

    pub(crate) fn note_range(&self, key: &[u8], range_end: &[u8]) {
        let mut notes = self.notes.lock();
        notes.key = Some(SmallVec::from(shorten(key)));
        notes.range_end = shorten(range_end).to_vec();
    }

    /// Notes the size of the request. `bytes` is called only while `top` runs.
    pub(crate) fn note_request_size(&self, bytes: impl FnOnce() -> usize) {
        if self.source.is_counted() {
            self.notes.lock().received_bytes = bytes() as u64;
        }
    }

    /// Notes the response and its size. `bytes` is called only while `top` runs.
    pub(crate) fn note_response(&self, answer: Answer, bytes: impl FnOnce() -> usize) {
        let mut notes = self.notes.lock();
        notes.answer = answer;
        if self.source.is_counted() {
            notes.sent_bytes = bytes() as u64;
        }
    }

    fn author(&self) -> Author {
        Author {
            address: Some(self.source.peer().to_owned()),
            user: self.notes.lock().user.as_deref().map(escape),
        }
    }

    /// Ends the call. `duration` is `None` for a stream, which lasts as long as its client wants.
    pub(crate) fn finish(&self, method: &'static str, code: Code, duration: Option<Duration>) {
        if matches!(code, Code::PermissionDenied | Code::Unauthenticated) {
            self.log_refusal(method);
        }
        let is_counted = self.source.is_counted();
        let is_slow = duration.is_some_and(|duration| duration >= SLOW_REQUEST);
        if !is_counted && !is_slow {
            return;
        }
        let duration = duration.filter(|_| !WAITING_METHODS.contains(&method));
        if is_counted {
            // Clients end their streams by canceling them.
            let has_failed = code != Code::Ok && (code != Code::Cancelled || duration.is_some());
            let load = Load {
                calls: 1,
                failures: has_failed.into(),
                ..Load::of_time(duration.unwrap_or_default())
            };
            self.count(method, load);
        }
        if is_slow && let Some(duration) = duration {
            request_log::write(Kind::Slow, || self.slow_line(method, code, duration));
        }
    }

    fn count(&self, method: &str, load: Load) {
        let notes = self.notes.lock();
        // The client's bytes are counted at its socket.
        self.source.count_client(notes.user.clone(), &load);
        let load = Load {
            received_bytes: notes.received_bytes,
            sent_bytes: notes.sent_bytes,
            ..load
        };
        self.source.count_method(method.as_bytes(), &load);
        if let Some(key) = &notes.key {
            self.source.count_key(key, &load);
            if WRITING_METHODS.contains(&method) {
                self.source.count_write(key);
            }
        }
    }

    fn slow_line(
        &self,
        method: &'static str,
        code: Code,
        duration: Duration,
    ) -> impl FnOnce() + use<> {
        let Author { address, user } = self.author();
        let notes = self.notes.lock();
        let key = notes.key.as_deref().map(escape);
        let range_end = escape_nonempty(&notes.range_end);
        let Answer { count, revision } = notes.answer;
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        move || {
            tracing::warn!(target: TARGET, method, millis, ?code, user, address, key, range_end,
                count, revision, "slow request");
        }
    }
}

fn escape_nonempty(key: &[u8]) -> Option<String> {
    (!key.is_empty()).then(|| escape(key))
}
