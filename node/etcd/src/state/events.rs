//! The interface through which the state reports applied changes to watchers.

use bytes::Bytes;

use crate::watch::{Interest, RevisionEvents};

/// Notified of each revision after it becomes readable and before the client gets its response. It
/// is called on the apply thread, so it must not block or call back into the state machine. Reading
/// through a [`super::ReadView`] is allowed.
pub trait EventSink: Send + Sync + 'static {
    /// These consecutive revisions became readable. They have the events that `interest` asked
    /// for. `prev_kv` is the key's version before the event's *revision*, if there was one.
    fn applied(&self, revisions: &[RevisionEvents]);

    /// What to collect of a change to `key`. The state is locked, so this must not read it.
    fn interest(&self, _key: &Bytes) -> Interest {
        Interest::WithPrevious
    }

    /// A change to `key` is dropped for lack of memory, so its watchers must read it from history.
    fn omit(&self, _key: &Bytes) {}

    /// Whether a change to `key` would need its previous version now. Unlike `interest`, it does not
    /// announce a change.
    fn wants_previous(&self, _key: &Bytes) -> bool {
        true
    }

    /// Acknowledged writes were discarded. The store jumped to `revision`, and everything below it
    /// is compacted.
    fn jumped(&self, revision: i64);

    /// A snapshot at `revision` replaced the state. Watchers must read the revisions they missed
    /// from history.
    fn restored(&self, revision: i64);
}
