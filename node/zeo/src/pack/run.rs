//! Runs packs on the primary.

use std::sync::{Arc, Weak};

use standby_zeo_protocol::Tid;
use standby_zeo_store::StoreError;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::collector::{Collector, PackError};
use super::tally::Tally;
use crate::clock::{Reading, unix_now};
use crate::commit::ClientId;
use crate::errors::{Failure, storage_error};
use crate::event_log::Severity;
use crate::invalidations::Mailbox;
use crate::limits::{
    CLOCK_POLL, PACK_FAILURE_CHARS_MAX, PACK_LOCKED_STEPS, PACK_POLL, PACK_STEPS, SCHEDULE_DELAY,
    SCHEDULE_SKEW,
};
use crate::shared::Shared;
use crate::term::Term;

impl From<PackError> for Failure {
    fn from(error: PackError) -> Self {
        Self::Raise(match error {
            PackError::Store(StoreError::Unreadable { .. }) => storage_error(format!(
                "{error}. The pack stops, because its references are unknown. A pack works \
                 again once the object has a newer revision from before the pack time; \
                 `export --skip-damaged` copies all that is intact"
            )),
            _ => storage_error(error),
        })
    }
}

/// What a pack is asked to do.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Request {
    /// The Unix time up to which it packs.
    pub(crate) time: f64,
    /// The connection that asks for it.
    pub(crate) client: Option<ClientId>,
    pub(crate) allow_dangling: bool,
    /// Whether to count the revisions too, which takes another pass over the index.
    pub(crate) count: bool,
    pub(crate) dry_run: bool,
}

/// Packs at each scheduled time at which this node is the primary. Every node remembers the latest one,
/// and makes up for it in its next term if a change of the primary has prevented it. Never returns.
pub(crate) async fn run_schedule(shared: &Arc<Shared>) {
    sleep(SCHEDULE_DELAY).await;
    let mut latest = None;
    let mut tried_in = Weak::new();
    loop {
        let is_due = shared.schedule.lock().poll(Reading::now());
        if is_due {
            let time = shared.pack_time(None);
            let earliest = Tid::from_unix(time - SCHEDULE_SKEW.as_secs_f64());
            latest = Some((time, earliest.min(shared.reader.last_tid())));
        }
        if let Some(((time, earliest), term)) = latest.zip(shared.current_term()) {
            let is_new_term = !tried_in.ptr_eq(&Arc::downgrade(&term));
            tried_in = Arc::downgrade(&term);
            if is_due || (is_new_term && shared.reader.info().packed < earliest) {
                let request = Request {
                    time,
                    ..Request::default()
                };
                if let Err(error) = start(shared, term, request, "schedule".to_owned()) {
                    tracing::warn!(%error, "skipped a scheduled pack");
                }
            }
        }
        sleep(CLOCK_POLL).await;
    }
}

/// Starts a pack. It continues if its client disconnects, and ends with the term.
pub(crate) fn start(
    shared: &Arc<Shared>,
    term: Arc<Term>,
    request: Request,
    label: String,
) -> Result<JoinHandle<Result<Tally, Failure>>, Failure> {
    term.check_no_import(request.client)?;
    let permit = Arc::clone(&shared.packing).try_acquire_owned();
    let permit = permit.map_err(|_| storage_error("a pack is already running"))?;
    // A time in the future must not cover transactions that are committed later.
    let tid = Tid::from_unix(request.time).min(shared.reader.last_tid());
    let shared = Arc::clone(shared);
    Ok(tokio::spawn(async move {
        let work = async {
            let _permit = permit;
            let outcome = term
                .ended
                .run_until_cancelled(pack(&shared, &term, tid, request));
            outcome
                .await
                .unwrap_or_else(|| Err(Failure::Closed("the term ended".to_owned())))
        };
        if request.dry_run {
            return work.await;
        }
        let log = |severity, what: &str| {
            shared.log.write(
                severity,
                &label,
                format!("pack(time={}) {what}", request.time),
            );
        };
        log(Severity::Info, "started");
        let started = Instant::now();
        let outcome = work.await;
        // A failed pack counts too, because its remedy may be a commit. A scheduled one does not, or an
        // unattended site would use up the reserve.
        if request.client.is_some() {
            term.space.renew_ration();
        }
        match &outcome {
            Ok(Tally { objects, .. }) => {
                let seconds = started.elapsed().as_secs_f64();
                log(
                    Severity::Info,
                    &format!("complete in {seconds:.1} s; removed {objects} objects"),
                );
                *shared.pack_failure.lock() = None;
                shared.metrics.last_pack.set(unix_now());
                shared.invalidations.announce_size();
            }
            // A switchover is no fault of the database, and the next pack does what this one has left.
            Err(Failure::Closed(cause)) => log(Severity::Info, &format!("stopped: {cause}")),
            Err(error) => {
                log(Severity::Warning, &format!("failed: {error}"));
                // Half an import has dangling references, which are no fault of the database.
                term.check_no_import(request.client)?;
                let cause = error
                    .to_string()
                    .chars()
                    .take(PACK_FAILURE_CHARS_MAX)
                    .collect();
                *shared.pack_failure.lock() = Some(cause);
                shared.metrics.pack_failures.inc();
            }
        }
        outcome
    }))
}

/// Nothing here reserves disk space, so that a pack works on a full disk.
async fn pack(
    shared: &Shared,
    term: &Arc<Term>,
    tid: Tid,
    request: Request,
) -> Result<Tally, Failure> {
    let mut tally = Tally::new(tid);
    if tid == Tid::ZERO || tid < shared.reader.info().packed {
        return Ok(tally);
    }
    let collect = shared.options.pack_gc;
    let allow = request.allow_dangling || shared.options.pack_allow_dangling_references;
    let collector = shared
        .read(move |reader| Ok(Collector::new(reader.clone(), tid, collect)?))
        .await?;
    let collector = collector.scan_within(shared.memory.shares.stored_record_max());
    let mut collector = catch_up(shared, collector.allow_dangling(allow)).await?;
    let mut counted = !request.count;
    while !counted {
        let count = move |reader: &_| {
            Ok((
                tally.advance(reader, &collector, PACK_STEPS)?,
                tally,
                collector,
            ))
        };
        (counted, tally, collector) = shared.read(count).await?;
    }
    tally.missing_objects = collector.missing();
    tally.objects = if request.dry_run {
        collector.garbage()
    } else {
        remove(shared, term, collector, tid, request.client).await?
    };
    Ok(tally)
}

/// Writes the pack to the log, and returns the number of removed objects.
async fn remove(
    shared: &Shared,
    term: &Arc<Term>,
    mut collector: Collector,
    tid: Tid,
    client: Option<ClientId>,
) -> Result<u64, Failure> {
    let mailbox = Arc::new(Mailbox::default());
    let participant = term.join(shared.new_client_id(), &mailbox, None);
    let mut locked_steps = PACK_LOCKED_STEPS;
    let mut removed = 0;
    let mut unwritten = Some(tid);
    while unwritten.is_some() || collector.garbage() > 0 {
        collector = catch_up(shared, collector).await?;
        while !participant.acquire() {
            mailbox.wake.notified().await;
        }
        term.writer.flush().await?;
        let caught_up;
        (collector, caught_up) = advance(shared, collector, locked_steps).await?;
        if caught_up {
            let found = collector.garbage();
            participant.pack(unwritten.take(), collector.take_garbage(), client)?;
            removed += found - collector.garbage();
        } else {
            // Writers go on while the rest is read. A growing budget ensures that the pack ends.
            locked_steps = locked_steps.saturating_mul(2);
        }
        participant.release();
        // One batch at a time, so that a commit waits behind one at most.
        term.writer.flush().await?;
    }
    loop {
        // A compaction can end with a failure, so this is read first.
        let is_done = !shared.reader.info().compacting;
        if let Some(cause) = shared.reader.compaction_failure() {
            return Err(
                storage_error(format!("cannot remove the packed revisions: {cause}")).into(),
            );
        }
        if is_done {
            return Ok(removed);
        }
        sleep(PACK_POLL).await;
    }
}

async fn catch_up(shared: &Shared, mut collector: Collector) -> Result<Collector, Failure> {
    let mut caught_up = false;
    while !caught_up {
        (collector, caught_up) = advance(shared, collector, PACK_STEPS).await?;
    }
    Ok(collector)
}

async fn advance(
    shared: &Shared,
    mut collector: Collector,
    steps: usize,
) -> Result<(Collector, bool), Failure> {
    let work = move |_: &_| {
        let caught_up = collector.advance(steps)?;
        Ok((collector, caught_up))
    };
    shared.read(work).await
}
