//! Reports holds of the commit lock and unresolved conflicts to the request log and to `top`.

use std::time::Duration;

use standby_diagnosis::text::escape;
use standby_diagnosis::top::{Load, Source};
use standby_diagnosis::usage::UNKNOWN_CLASS;
use standby_interface::limits::SLOW_REQUEST;
use standby_interface::request_log::{self, Kind, TARGET};

use crate::commit::Conflict;

/// The client's address and label.
fn client(source: &Source) -> (String, Option<String>) {
    let label = source.user();
    (source.peer().to_owned(), label.as_deref().map(escape))
}

/// Reports that `holder`, or else a pack, has held the lock while `waiting` others were queued.
pub(crate) fn lock_held(holder: Option<&Source>, duration: Duration, waiting: usize) {
    if let Some(holder) = holder {
        holder.count_client(None, &Load::of_time(duration));
    }
    if duration >= SLOW_REQUEST {
        log_hold("long hold of the commit lock", holder, duration, waiting);
    }
}

/// Like [`lock_held`], for a hold that has not ended.
pub(crate) fn lock_still_held(holder: Option<&Source>, duration: Duration, waiting: usize) {
    log_hold("the commit lock is still held", holder, duration, waiting);
}

fn log_hold(message: &'static str, holder: Option<&Source>, duration: Duration, waiting: usize) {
    request_log::write(Kind::Slow, || {
        let (address, label) = holder.map_or(("pack".to_owned(), None), client);
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        move || tracing::warn!(target: TARGET, millis, address, label, waiting, "{message}")
    });
}

/// Reports that a transaction has failed on a conflict. `access` is `read` or `write`.
pub(crate) fn conflict(
    source: &Source,
    access: &'static str,
    conflict: Conflict,
    class: Option<&str>,
) {
    let class = class.unwrap_or(UNKNOWN_CLASS).as_bytes();
    source.count_conflict(class);
    request_log::write(Kind::Conflict, || {
        let (address, label) = client(source);
        let class = escape(class);
        let Conflict {
            oid,
            read,
            committed,
        } = conflict;
        move || {
            tracing::info!(target: TARGET, class, %oid, access, address, label,
                %read, %committed, "unresolved conflict");
        }
    });
}
