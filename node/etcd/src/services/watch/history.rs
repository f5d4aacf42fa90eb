//! Reads a stream's events from the history: to catch up, and after an eviction.

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::Parts;
use crate::blocking::run_blocking;
use crate::call::{Call, Reload};
use crate::error::EtcdError;
use crate::limits::{WATCH_FRAGMENT_BYTES, WATCH_HISTORY_BYTES, WATCH_HISTORY_FIRST_BYTES};
use crate::memory::Allowance;
use crate::pb::etcdserverpb::ResponseHeader;
use crate::watch::{
    History as _, HistoryError, Item, ItemKind, ReadPlan, WatchStream, delivery_bytes,
};

use standby_interface::budget::Client;

/// The history reads of one stream. Each runs in a task, so that its turn never waits for the client.
#[derive(Default)]
pub(super) struct CatchUp {
    read: Option<AbortOnDropHandle<Result<(), EtcdError>>>,
    /// The target size of the last read.
    bytes: usize,
}

impl CatchUp {
    /// Starts a read if the stream needs one.
    pub(super) fn start(&mut self, parts: &Arc<Parts>, stream: &Arc<WatchStream>, call: &Call) {
        if self.read.is_none()
            && let Some(plan) = stream.plan()
        {
            self.bytes = (2 * self.bytes).clamp(WATCH_HISTORY_FIRST_BYTES, WATCH_HISTORY_BYTES);
            let parts = Arc::clone(parts);
            let stream = Arc::clone(stream);
            let client = call.client().clone();
            let bytes = self.bytes;
            let read = async move { read(&parts, &stream, &client, (plan, bytes)).await };
            self.read = Some(AbortOnDropHandle::new(tokio::spawn(read)));
        }
    }

    /// Waits for the end of the read, or forever if there is none. Cancel safe.
    pub(super) async fn finish(&mut self) -> Result<(), Status> {
        let Some(read) = &mut self.read else {
            return std::future::pending().await;
        };
        // The task is canceled only when the runtime shuts down.
        let result = read.await.unwrap_or(Err(EtcdError::Stopped));
        self.read = None;
        Ok(result?)
    }
}

/// Queues about `limit_bytes` of the plan's events. Eviction guarantees the turn, so it has no timeout.
async fn read(
    parts: &Parts,
    stream: &WatchStream,
    client: &Client,
    (mut plan, limit_bytes): (ReadPlan, usize),
) -> Result<(), EtcdError> {
    let mut needed = 2 * WATCH_HISTORY_FIRST_BYTES as u64;
    loop {
        let (_turn, memory) = client.turn(needed).await;
        // Extend the read to the current revision, or a stream that waited long would still be
        // behind afterwards.
        plan.to = parts.hub.revision();
        plan.limit_memory(
            Allowance::up_to(parts.view.memory().half_response_max()).within(memory, 0),
        );
        let read = run_blocking(|| parts.view.read(plan.from, plan.to, &plan, limit_bytes));
        match read {
            Err(HistoryError::Storage(reason)) => return Err(EtcdError::Storage(reason)),
            Err(ref error @ HistoryError::TooLarge { .. }) => {
                if let Some(bytes) = plan.next_attempt_bytes() {
                    needed = bytes;
                    continue;
                }
                tracing::warn!(%error, "canceling a watch as compacted");
            }
            _ => {}
        }
        stream.complete_read(&plan, read);
        return Ok(());
    }
}

/// How to encode `item`, which has the events of one revision, again.
pub(super) fn reload(
    parts: &Parts,
    stream: &WatchStream,
    item: &Item,
    header: ResponseHeader,
) -> Option<Reload> {
    let (ItemKind::Events(options, events), Some(plan)) = (&item.kind, stream.plan_again(item))
    else {
        return None;
    };
    let (view, options, (watch_id, revision)) =
        (parts.view.clone(), *options, (item.watch_id, item.revision));
    let read = move || {
        let chunk = view.read(plan.from, plan.to, &plan, usize::MAX).ok()?;
        let events = ItemKind::Events(options, plan.distribute(&chunk).into_events()?);
        Some(Item::plain(watch_id, revision, events).encode(header, WATCH_FRAGMENT_BYTES))
    };
    Some(Reload {
        bytes: events.iter().map(|event| delivery_bytes(event)).sum(),
        read: Arc::new(read),
    })
}
