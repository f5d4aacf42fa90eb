//! Runs one pack on the primary.

use std::sync::Arc;

use standby_zeo_protocol::Tid;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::collector::{Collector, PackError};
use crate::clock::unix_now;
use crate::errors::{Failure, storage_error};
use crate::event_log::Severity;
use crate::invalidations::Mailbox;
use crate::limits::{PACK_LOCKED_STEPS, PACK_POLL, PACK_STEPS};
use crate::shared::Shared;
use crate::term::Term;

impl From<PackError> for Failure {
    fn from(error: PackError) -> Self {
        Self::Raise(storage_error(error))
    }
}

/// Starts a pack to the Unix time `time`. It continues if `client` disconnects, and ends with the
/// term.
pub(crate) fn start(
    shared: &Arc<Shared>,
    term: Arc<Term>,
    time: f64,
    client: String,
) -> Result<JoinHandle<Result<(), Failure>>, Failure> {
    let permit = Arc::clone(&shared.packing).try_acquire_owned();
    let permit = permit.map_err(|_| storage_error("a pack is already running"))?;
    // A time in the future must not cover transactions that are committed later.
    let tid = Tid::from_unix(time).min(shared.reader.last_tid());
    let shared = Arc::clone(shared);
    Ok(tokio::spawn(async move {
        let (log, started) = (&shared.log, Instant::now());
        log.write(
            Severity::Info,
            &client,
            format!("pack(time={time}) started"),
        );
        let outcome = term
            .ended
            .run_until_cancelled(pack(&shared, &term, tid))
            .await;
        let outcome = outcome.unwrap_or_else(|| Err(Failure::Closed("the term ended".to_owned())));
        drop(permit);
        match &outcome {
            Ok(removed) => {
                let seconds = started.elapsed().as_secs_f64();
                let message = format!(
                    "pack(time={time}) complete in {seconds:.1} s; removed {removed} objects"
                );
                log.write(Severity::Info, &client, message);
                shared.metrics.last_pack.set(unix_now());
                shared.invalidations.announce_size();
            }
            Err(error) => {
                log.write(
                    Severity::Warning,
                    &client,
                    format!("pack(time={time}) failed: {error}"),
                );
                shared.metrics.pack_failures.inc();
            }
        }
        outcome.map(drop)
    }))
}

/// Returns the number of removed objects. Nothing here reserves disk space, so that a pack works on
/// a full disk.
async fn pack(shared: &Shared, term: &Arc<Term>, tid: Tid) -> Result<u64, Failure> {
    if tid == Tid::ZERO || tid < shared.reader.info().packed {
        return Ok(0);
    }
    let collect = shared.options.pack_gc;
    let mut collector = shared
        .read(move |reader| Ok(Collector::new(reader.clone(), tid, collect)?))
        .await?;
    let mailbox = Arc::new(Mailbox::default());
    let participant = term.join(shared.new_client_id(), &mailbox);
    let (mut locked_steps, mut removed, mut begun) = (PACK_LOCKED_STEPS, 0, false);
    while !begun || collector.garbage() > 0 {
        let mut caught_up = false;
        while !caught_up {
            (collector, caught_up) = advance(shared, collector, PACK_STEPS).await?;
        }
        while !participant.acquire() {
            mailbox.wake.notified().await;
        }
        term.writer.flush().await?;
        (collector, caught_up) = advance(shared, collector, locked_steps).await?;
        if caught_up {
            if !begun {
                participant.pack(tid)?;
                begun = true;
            }
            let found = collector.garbage();
            if let Some(garbage) = collector.take_garbage() {
                term.writer.submit(garbage.encode())?;
            }
            removed += found - collector.garbage();
        } else {
            // Writers go on while the rest is read. A growing budget ensures that the pack ends.
            locked_steps = locked_steps.saturating_mul(2);
        }
        participant.release();
        // One batch at a time, so that a commit waits behind one at most.
        term.writer.flush().await?;
    }
    while shared.reader.info().compacting {
        sleep(PACK_POLL).await;
    }
    Ok(removed)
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
