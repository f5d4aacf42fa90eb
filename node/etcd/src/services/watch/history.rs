//! Reads a stream's events from the history, when its watchers are behind and when a response was
//! evicted.

use std::sync::Arc;

use standby_interface::budget::Client;
use standby_interface::{Limit, rate_limited};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::WatchService;
use crate::blocking::run_blocking;
use crate::call::{Call, Reload};
use crate::error::EtcdError;
use crate::limits::{WATCH_FRAGMENT_BYTES, WATCH_HISTORY_BYTES, WATCH_HISTORY_FIRST_BYTES};
use crate::memory::Allowance;
use crate::pb::etcdserverpb::ResponseHeader;
use crate::watch::{HistoryError, Item, ItemKind, ReadPlan, WatchStream, delivery_bytes};

/// The history reads of one stream. Each runs in a task, so that its turn never waits for the client.
#[derive(Default)]
pub(super) struct CatchUp {
    read: Option<AbortOnDropHandle<Result<(), EtcdError>>>,
    /// The target size of the last read.
    bytes: usize,
}

impl CatchUp {
    /// Starts a read if the stream needs one.
    pub(super) fn start(
        &mut self,
        service: &Arc<WatchService>,
        stream: &Arc<WatchStream>,
        call: &Call,
    ) {
        if self.read.is_none()
            && let Some(plan) = stream.plan()
        {
            self.bytes = (2 * self.bytes).clamp(WATCH_HISTORY_FIRST_BYTES, WATCH_HISTORY_BYTES);
            let service = Arc::clone(service);
            let stream = Arc::clone(stream);
            let client = call.client().clone();
            let bytes = self.bytes;
            let read = async move { read(&service, &stream, &client, plan, bytes).await };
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

/// Queues about `limit_bytes` of the plan's events. The wait for a turn has no timeout, because
/// eviction always frees the memory for it.
async fn read(
    service: &WatchService,
    stream: &WatchStream,
    client: &Client,
    mut plan: ReadPlan,
    limit_bytes: usize,
) -> Result<(), EtcdError> {
    let view = service.node.view();
    let mut needed = 2 * WATCH_HISTORY_FIRST_BYTES as u64;
    loop {
        let (_turn, memory) = client.turn(needed).await;
        // Extend the read to the current revision, or a stream that waited long would still be
        // behind afterwards.
        plan.to = service.hub.revision();
        let max_bytes = view.memory().half_response_max();
        plan.limit_memory(Allowance::up_to(max_bytes).within(memory, 0));
        let read = run_blocking(|| view.read_history(plan.from, plan.to, &plan, limit_bytes));
        match read {
            Err(HistoryError::Storage(reason)) => return Err(EtcdError::Storage(reason)),
            Err(ref error @ HistoryError::TooLarge { .. }) => {
                if let Some(bytes) = plan.next_attempt_bytes() {
                    needed = bytes;
                    continue;
                }
                Limit::ResponseSize.count();
                let limit = Limit::ResponseSize.label();
                rate_limited!(tracing::warn!(limit, %error, "canceling a watch as compacted"));
            }
            _ => {}
        }
        stream.complete_read(&plan, read);
        return Ok(());
    }
}

/// Returns the means to encode `item` again, or `None` if its watcher is gone. The item must have
/// the events of a single revision.
pub(super) fn reload(
    service: &WatchService,
    stream: &WatchStream,
    item: &Item,
    header: ResponseHeader,
) -> Option<Reload> {
    let ItemKind::Events(options, events) = &item.kind else {
        return None;
    };
    let plan = stream.plan_again(item)?;
    let view = service.node.view().clone();
    let options = *options;
    let watch_id = item.watch_id;
    let revision = item.revision;
    let read = move || {
        let chunk = view
            .read_history(plan.from, plan.to, &plan, usize::MAX)
            .ok()?;
        let events = ItemKind::Events(options, plan.distribute(&chunk).into_events()?);
        Some(Item::plain(watch_id, revision, events).encode(header, WATCH_FRAGMENT_BYTES))
    };
    Some(Reload {
        bytes: events.iter().map(|event| delivery_bytes(event)).sum(),
        read: Arc::new(read),
    })
}
