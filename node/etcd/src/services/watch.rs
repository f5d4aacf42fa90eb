//! The Watch service: one task per stream connects the client to the hub. The watch rules are in
//! [`crate::watch`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use prost::Message as _;
use rand::Rng as _;
use standby_interface::{Role, RoleInfo};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Request, Response, Status, Streaming};

use super::guard::{Credentials, Guard};
use crate::auth::{Access, Permission};
use crate::command::Caller;
use crate::error::{AuthError, EtcdError};
use crate::limits::{
    NO_LEADER_TIMEOUT_MS, WATCH_HISTORY_BYTES, WATCH_PROGRESS_INTERVAL_MIN_MS,
    WATCH_PROGRESS_INTERVAL_MS, WATCH_READERS_MAX, WATCH_RESPONSES_READY,
};
use crate::memory::Reservation;
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::watch_server::Watch;
use crate::pb::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::server::CloseSignals;
use crate::watch::{
    History, HistoryChunk, HistoryError, ReadPlan, WatchHub, WatchStream, responses,
};

/// Builds response headers with everything but the revision.
pub type HeaderSource = Arc<dyn Fn() -> ResponseHeader + Send + Sync>;

/// etcdserverpb.Watch
#[derive(Clone)]
pub struct WatchService {
    parts: Arc<Parts>,
}

struct Parts {
    hub: WatchHub,
    history: Arc<dyn History>,
    header: HeaderSource,
    guard: Arc<Guard>,
    role: watch::Receiver<RoleInfo>,
    close_signals: CloseSignals,
    progress_interval: Duration,
    /// Limits concurrent history reads.
    readers: Arc<Semaphore>,
}

impl WatchService {
    /// Creates the service for `hub` and the `history` of the same state. `progress_interval_ms` is
    /// raised to the minimum; `None` means [`WATCH_PROGRESS_INTERVAL_MS`].
    #[must_use]
    pub fn new(
        hub: WatchHub,
        history: Arc<dyn History>,
        header: HeaderSource,
        guard: Arc<Guard>,
        role: watch::Receiver<RoleInfo>,
        close_signals: CloseSignals,
        progress_interval_ms: Option<u64>,
    ) -> Self {
        let interval_ms = progress_interval_ms
            .unwrap_or(WATCH_PROGRESS_INTERVAL_MS)
            .max(WATCH_PROGRESS_INTERVAL_MIN_MS);
        let progress_interval = Duration::from_millis(interval_ms);
        let parts = Parts {
            hub,
            history,
            header,
            guard,
            role,
            close_signals,
            progress_interval,
            readers: Arc::new(Semaphore::new(WATCH_READERS_MAX)),
        };
        Self {
            parts: Arc::new(parts),
        }
    }
}

type Responses = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = Responses;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let metadata = request.metadata();
        let needs_leader = metadata
            .get("hasleader")
            .is_some_and(|value| value == "true");
        let may_open = |role: &RoleInfo| knows_leader(role) || role.role == Role::PrimaryWaiting;
        // Clients treat "no leader" as the end of their watch, so a waiting primary accepts the
        // stream. It will soon either serve or close it.
        if needs_leader && !may_open(&self.parts.role.borrow()) {
            return Err(EtcdError::NoLeader.into());
        }
        let (who, inbound) = Credentials::split(request);
        self.parts.guard.await_enforced().await?;
        let (sender, receiver) = mpsc::channel(WATCH_RESPONSES_READY);
        let (final_status, ended) = oneshot::channel();
        let task = StreamTask {
            parts: Arc::clone(&self.parts),
            stream: self.parts.hub.open(),
            ready: VecDeque::new(),
            who,
            reader: None,
            memory: None,
            largest_response_bytes: 0,
        };
        let closing = self.parts.close_signals.closing();
        tokio::spawn(async move {
            if let Some(status) = task.run(inbound, sender, closing, needs_leader).await {
                // Sending fails if the client has disconnected.
                let _ = final_status.send(status);
            }
        });
        let end = futures::stream::once(ended).filter_map(async |status| status.ok().map(Err));
        Ok(Response::new(Box::pin(
            ReceiverStream::new(receiver).chain(end),
        )))
    }
}

fn knows_leader(role: &RoleInfo) -> bool {
    role.primary.is_some() && role.primary_alive
}

/// Resolves once no primary has been known for [`NO_LEADER_TIMEOUT_MS`].
async fn leader_lost(mut role: watch::Receiver<RoleInfo>) {
    let limit = Duration::from_millis(NO_LEADER_TIMEOUT_MS);
    loop {
        if role.wait_for(|role| !knows_leader(role)).await.is_err() {
            return;
        }
        match tokio::time::timeout(limit, role.wait_for(knows_leader)).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

/// Resolves when the server must close the stream, with the status for the client.
async fn close_status(
    closing: CancellationToken,
    role: watch::Receiver<RoleInfo>,
    needs_leader: bool,
) -> Status {
    let lost = async {
        if needs_leader {
            leader_lost(role).await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = closing.cancelled() => EtcdError::Stopped.into(),
        () = lost => EtcdError::NoLeader.into(),
    }
}

type HistoryRead = AbortOnDropHandle<Option<(ReadPlan, Result<HistoryChunk, HistoryError>)>>;

struct StreamTask {
    parts: Arc<Parts>,
    stream: WatchStream,
    /// The unsent responses of the current item.
    ready: VecDeque<WatchResponse>,
    who: Credentials,
    /// The user who created the stream's watches.
    reader: Option<Caller>,
    /// The memory of the large revisions that the stream has read.
    memory: Option<Reservation>,
    /// The gRPC encoder keeps a buffer of this size until the stream ends.
    largest_response_bytes: u64,
}

impl StreamTask {
    /// Serves the stream until it ends. Returns the final status, or `None` if the client has
    /// disconnected.
    async fn run(
        mut self,
        mut inbound: Streaming<WatchRequest>,
        out: mpsc::Sender<Result<WatchResponse, Status>>,
        closing: CancellationToken,
        needs_leader: bool,
    ) -> Option<Status> {
        let interval = self.parts.progress_interval;
        // Add jitter, so that streams opened together do not tick together.
        let jitter = rand::rng().random_range(Duration::ZERO..=interval / 10);
        let mut ticker = tokio::time::interval(interval + jitter);
        ticker.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        ticker.reset();
        let end = close_status(closing, self.parts.role.clone(), needs_leader);
        tokio::pin!(end);
        let mut receiving = true;
        let mut pending_read: Option<HistoryRead> = None;
        loop {
            if let Err(revoked) = self.load_next_item() {
                return Some(revoked.into());
            }
            if let Some(memory) = &mut self.memory
                && self.ready.is_empty()
                && out.capacity() == out.max_capacity()
            {
                memory.shrink_to(self.largest_response_bytes);
            }
            if pending_read.is_none() {
                pending_read = self.stream.plan().map(|plan| self.read(plan));
            }
            let may_receive = receiving && self.stream.has_capacity();
            tokio::select! {
                status = &mut end => return Some(status),
                permit = out.reserve(), if !self.ready.is_empty() => {
                    let response = self.ready.pop_front()?;
                    permit.ok()?.send(Ok(response));
                }
                read = await_read(&mut pending_read) => {
                    pending_read = None;
                    if let Some(status) = self.handle_history(read) {
                        return Some(status);
                    }
                }
                request = inbound.message(), if may_receive => match request {
                    Ok(Some(request)) => self.handle_request(request),
                    // Half-closed: the client sends no more requests but still receives.
                    Ok(None) => receiving = false,
                    Err(_) => return Some(Status::new(Code::Cancelled, "etcdserver: watch canceled")),
                },
                () = self.stream.woken() => {}
                _ = ticker.tick() => self.stream.tick(),
                () = out.closed() => return None,
            }
        }
    }

    /// Checks the events too, because a watch can predate a revocation, or auth itself: a new
    /// replica accepts watches before it has received any user.
    fn load_next_item(&mut self) -> Result<(), AuthError> {
        if self.ready.is_empty()
            && let Some(item) = self.stream.take()
        {
            self.ready.extend(responses(item, (self.parts.header)()));
            if self.memory.is_some() {
                let sizes = self.ready.iter().map(|it| it.encoded_len() as u64);
                self.largest_response_bytes = sizes.fold(self.largest_response_bytes, u64::max);
            }
            let events = self.ready.iter().flat_map(|response| &response.events);
            let keys = events.filter_map(|event| Some(&event.kv.as_ref()?.key[..]));
            let guard = &self.parts.guard;
            if !guard.may_deliver(&self.who, &mut self.reader, keys) {
                return Err(AuthError::WatchRevoked);
            }
        }
        Ok(())
    }

    fn create(&mut self, create: &WatchCreateRequest) {
        // An empty key stands for the smallest one.
        let key: &[u8] = if create.key.is_empty() {
            &[0]
        } else {
            &create.key
        };
        let rule = |access: Access<'_>| access.range(Permission::Read, key, &create.range_end);
        match self.parts.guard.check(&self.who, rule) {
            Ok(caller) => self.reader = caller,
            // A negative revision is refused below, which comes first in etcd.
            Err(error) if create.start_revision >= 0 => {
                return self.stream.reject(error.cancel_reason());
            }
            Err(_) => {}
        }
        self.stream.create(create);
    }

    fn handle_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(&create),
            Some(RequestUnion::CancelRequest(cancel)) => self.stream.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.stream.progress(),
            // Ignore unknown request types.
            None => {}
        }
    }

    fn read(&self, mut plan: ReadPlan) -> HistoryRead {
        let parts = Arc::clone(&self.parts);
        AbortOnDropHandle::new(tokio::spawn(async move {
            // The semaphore is never closed.
            let permit = Arc::clone(&parts.readers).acquire_owned().await.ok()?;
            // Extend the read to the current revision, or a stream that waited long would still be
            // behind afterwards.
            plan.to = parts.hub.revision();
            plan.limit_memory(parts.history.reservation());
            let pending_read = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                let read = parts
                    .history
                    .read(plan.from, plan.to, &plan, WATCH_HISTORY_BYTES);
                (plan, read)
            });
            pending_read.await.ok()
        }))
    }

    fn handle_history(
        &mut self,
        read: Option<(ReadPlan, Result<HistoryChunk, HistoryError>)>,
    ) -> Option<Status> {
        // The runtime is shutting down.
        let Some((plan, read)) = read else {
            return Some(EtcdError::Stopped.into());
        };
        if let Err(HistoryError::Storage(reason)) = read {
            return Some(EtcdError::Storage(reason).into());
        }
        if let Err(error @ HistoryError::TooLarge { .. }) = &read {
            tracing::warn!(%error, "canceling a watch as compacted");
        }
        let has_events = read.is_ok();
        self.stream.complete_read(&plan, read);
        if let Some(mut memory) = plan.into_memory().filter(|it| has_events && !it.is_small()) {
            memory.grow(self.memory.take().map_or(0, |earlier| earlier.bytes()));
            self.memory = Some(memory);
        }
        None
    }
}

/// Waits for the history read to finish, or forever if there is none.
async fn await_read<T>(pending_read: &mut Option<AbortOnDropHandle<Option<T>>>) -> Option<T> {
    match pending_read {
        Some(pending_read) => pending_read.await.ok().flatten(),
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
