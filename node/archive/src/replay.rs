//! Restores a plan into a state machine. It blocks while it applies, so it must run in `block_on`
//! of a runtime whose workers fetch the next objects meanwhile.

use std::time::{Duration, Instant};

use backon::{ConstantBuilder, Retryable as _};
use futures::{Stream, StreamExt as _, stream};
use standby_control::archive::{ARCHIVE_DAMAGED, NEWER_FORMAT, STORE_UNREACHABLE, VOLUME_ERROR};
use standby_core::{Entry, Epoch, Index};
use standby_interface::{MachineError, StateMachine};
use tokio_util::task::AbortOnDropHandle;

use crate::archive::Archive;
use crate::catalog::{Base, Catalog, rfc3339};
use crate::error::{Error, Result};
use crate::limits::{FETCH_ATTEMPTS_MAX, FETCH_RETRY_MS, FETCHES_IN_FLIGHT_MAX, PROGRESS_EVERY_MS};
use crate::seam::Seam;
use crate::target::{self, Choice, Plan, Target};
use crate::time::Search;

/// The error for a failure of the state machine.
pub fn machine_error(error: &MachineError) -> Error {
    let reason = match error {
        MachineError::Storage(_) => VOLUME_ERROR,
        MachineError::Newer { .. } => NEWER_FORMAT,
        MachineError::Undecodable { .. } => ARCHIVE_DAMAGED,
    };
    Error::caused_by(reason, "cannot restore", error)
}

fn checked<T>(result: Result<T, MachineError>) -> Result<T> {
    result.map_err(|error| machine_error(&error))
}

/// A short outage of the store must not make a long restore start over.
pub(crate) async fn retrying<T, F: Future<Output = Result<T>>>(fetch: impl Fn() -> F) -> Result<T> {
    let pauses = ConstantBuilder::new()
        .with_delay(Duration::from_millis(FETCH_RETRY_MS))
        .with_max_times(FETCH_ATTEMPTS_MAX - 1);
    fetch
        .retry(pauses)
        .when(|error| error.reason == STORE_UNREACHABLE)
        .notify(|error, _| tracing::warn!(%error, "retrying"))
        .await
}

/// Runs `fetch` for each item, a few ahead of the consumer.
fn prefetch<I, T, F>(
    items: impl IntoIterator<Item = I>,
    fetch: impl Fn(I) -> F + Clone + Send + 'static,
) -> impl Stream<Item = Result<T>>
where
    I: Copy + Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    let tasks = stream::iter(items).map(move |item| {
        let fetch = fetch.clone();
        AbortOnDropHandle::new(tokio::spawn(retrying(move || fetch(item))))
    });
    let joined = tasks.buffered(FETCHES_IN_FLIGHT_MAX);
    joined.map(|done| done.map_err(|error| Error::new(STORE_UNREACHABLE, error))?)
}

fn log_progress(last: &mut Instant, doing: &str, done: usize, total: usize) {
    if last.elapsed() >= Duration::from_millis(PROGRESS_EVERY_MS) {
        *last = Instant::now();
        tracing::info!("{doing}: {done} of {total} objects");
    }
}

/// Where a time lies in the log.
#[derive(Debug)]
pub struct Located {
    /// The newest history that has the time.
    pub history: Epoch,
    /// The indexes that may be the last before the time, in order. Never empty.
    pub indexes: Vec<Index>,
    /// There is one index, and the clocks leave no doubt about it.
    pub is_certain: bool,
}

/// Finds a time in the ranges of the chosen base backups.
pub async fn locate(
    archive: &Archive,
    catalog: &Catalog,
    choice: Choice,
    time_ms: u64,
    now_ms: u64,
) -> Result<Located> {
    target::check_choice(catalog, choice)?;
    let mut ranges = catalog.ranges();
    ranges.retain(|range| {
        catalog
            .bases()
            .any(|base| choice.admits(base) && range.contains(base))
    });
    for ranges in ranges.chunk_by(|a, b| a.history == b.history).rev() {
        let history = ranges[0].history;
        let mut indexes = Vec::new();
        let mut is_open = false;
        let read = async |id| Ok(retrying(|| archive.read_log(history, id)).await?.entries);
        for search in ranges
            .iter()
            .filter_map(|range| Search::new(catalog, *range, time_ms, now_ms))
        {
            let (found, may_precede) = search.run(read).await?;
            indexes.extend(found);
            is_open |= may_precede;
        }
        if !indexes.is_empty() {
            let is_certain = indexes.len() == 1 && !is_open;
            return Ok(Located {
                history,
                indexes,
                is_certain,
            });
        }
    }
    let mut what = format!("the time {} is outside the archive", rfc3339(time_ms));
    if ranges.iter().any(|range| catalog.goes_back(range)) {
        what += ", whose dates show that a clock was wrong; restore to a revision or tid instead";
    }
    Err(target::out_of_range(catalog, &what))
}

/// Restores a base backup into an empty state, which must have no readers.
pub async fn restore_base(
    archive: &Archive,
    base: Base,
    machine: &mut impl StateMachine,
) -> Result<()> {
    tracing::info!(base = %base.id, bytes = base.manifest.bytes, "restoring a base backup");
    if base.manifest.parts == 0 {
        return Err(Error::damaged(&base.id.to_string(), "it has no parts"));
    }
    let archive = archive.clone();
    let parts = prefetch(0..base.manifest.parts, move |part| {
        let archive = archive.clone();
        async move { archive.read_part(&base, part).await }
    });
    let mut parts = std::pin::pin!(parts.enumerate());
    let mut logged = Instant::now();
    checked(machine.begin_restore())?;
    while let Some((done, chunks)) = parts.next().await {
        for chunk in chunks? {
            checked(machine.restore_chunk(chunk))?;
        }
        log_progress(
            &mut logged,
            "restoring",
            done + 1,
            base.manifest.parts as usize,
        );
    }
    checked(machine.finish_offline_restore(base.id.position()))
}

/// Replays a plan's log on its base backup, up to the target or the end. The caller checks whether a
/// [`Target::Mark`] was hit.
pub async fn replay_log(
    archive: &Archive,
    plan: &Plan,
    machine: &mut impl StateMachine,
) -> Result<()> {
    let archive = archive.clone();
    let history = plan.base.history;
    let target = plan.target;
    let logs = prefetch(plan.logs.clone(), move |id| {
        let archive = archive.clone();
        async move { archive.read_log(history, id).await }
    });
    let mut logs = std::pin::pin!(logs);
    let mut logged = Instant::now();
    let mut seam = Seam::new(&plan.base, machine.applied());
    for done in 0..plan.logs.len() {
        if is_reached(target, machine) {
            break;
        }
        let Some(log) = logs.next().await else { break };
        let entries = seam.join(log?)?;
        let is_beyond =
            |entry: &Entry| matches!(target, Target::Index(end) if entry.position.index > end);
        let end = entries.iter().position(is_beyond);
        apply(machine, &entries[..end.unwrap_or(entries.len())], target)?;
        if end.is_some() {
            break;
        }
        log_progress(&mut logged, "replaying", done + 1, plan.logs.len());
    }
    Ok(())
}

fn is_reached(target: Target, machine: &impl StateMachine) -> bool {
    match target {
        Target::Mark(mark) => machine.mark() >= mark,
        Target::Index(index) => machine.applied().index >= index,
        Target::Latest => false,
    }
}

fn apply(machine: &mut impl StateMachine, mut entries: &[Entry], target: Target) -> Result<()> {
    while !entries.is_empty() && !is_reached(target, machine) {
        // Only the state knows which entry reaches a mark.
        let count = if matches!(target, Target::Mark(_)) {
            1
        } else {
            entries.len()
        };
        entries = &entries[checked(machine.replay(&entries[..count]))?..];
    }
    Ok(())
}
