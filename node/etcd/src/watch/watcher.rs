//! One watcher: its key range, its options, and whether it has caught up with the state.

use super::range::KeyRange;
use crate::pb::mvccpb::Event;
use crate::pb::mvccpb::event::EventType;

/// Identifies a watcher. Unlike a watch ID, it is never reused after a cancel.
pub(super) type Serial = u64;

/// A watcher's options for event delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventOptions {
    /// Include each key's previous version.
    pub prev_kv: bool,
    /// Split large responses into fragments.
    pub fragment: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatcherState {
    /// In the index, receiving live events.
    Synced,
    /// Must read history from this revision on. Everything before it was queued.
    Unsynced(i64),
    /// Ended by a compaction, or with its stream. Its ID stays in use until the client cancels it,
    /// which gets a response.
    Ended,
}

#[derive(Clone, Debug)]
pub(super) struct Watcher {
    pub serial: Serial,
    pub range: KeyRange,
    pub options: EventOptions,
    pub no_put: bool,
    pub no_delete: bool,
    /// The first revision it receives.
    pub start: i64,
    /// The revision from which its client would resume it, judging by the responses taken so far.
    pub resumes_from: i64,
    pub state: WatcherState,
    /// `Some` if it wants progress notifications; `true` if it has had no event since the last
    /// tick.
    pub progress: Option<bool>,
}

impl Watcher {
    /// Whether the event passes the watcher's filters.
    pub fn wants(&self, event: &Event) -> bool {
        self.wants_kind(event.r#type == EventType::Put as i32)
    }

    /// Whether puts, or else deletions, pass the watcher's filters.
    pub const fn wants_kind(&self, is_put: bool) -> bool {
        !(is_put && self.no_put || !is_put && self.no_delete)
    }

    /// Whether the watcher is synced and `revision` has reached its start revision.
    pub fn is_current(&self, revision: i64) -> bool {
        self.state == WatcherState::Synced && revision >= self.start
    }

    /// Suppresses the next periodic progress notification.
    pub fn suppress_progress(&mut self) {
        self.progress = self.progress.map(|_| false);
    }
}
