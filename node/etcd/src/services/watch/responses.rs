//! One watch stream: handles its requests, and produces its responses on demand.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::BoxFuture;
use futures::{FutureExt as _, stream};
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use rand::RngExt as _;
use tokio::time::{Interval, MissedTickBehavior};
use tonic::body::Body;
use tonic::{Code, Status, Streaming};

use super::WatchService;
use super::history::{self, CatchUp};
use crate::call::Call;
use crate::error::{AuthError, EtcdError};
use crate::limits::WATCH_FRAGMENT_BYTES;
use crate::memory::Purpose;
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::{WatchCreateRequest, WatchRequest};
use crate::services::guard::{Credentials, Watcher};
use crate::watch::{Item, WatchStream};

pub(super) struct Responses {
    service: Arc<WatchService>,
    call: Call,
    stream: Arc<WatchStream>,
    /// `None` once the client has sent its last request.
    inbound: Option<Streaming<WatchRequest>>,
    who: Credentials,
    /// The user who created the stream's watches.
    watcher: Option<Watcher>,
    catch_up: CatchUp,
    /// `None` until a watcher asks for progress notifications, so that an idle stream costs nothing.
    ticker: Option<Interval>,
    /// `None` while the last responses before an orderly close are sent.
    end: Option<BoxFuture<'static, End>>,
}

enum End {
    /// The node closes the connection on purpose, and the client will resume its watches.
    Orderly,
    Failed(Status),
}

impl Responses {
    pub(super) fn new(
        service: Arc<WatchService>,
        who: Credentials,
        inbound: Streaming<WatchRequest>,
        end: impl Future<Output = Status> + Send + 'static,
    ) -> Self {
        let call = Call::of(who.extensions(), service.node.view().memory());
        let stream = Arc::new(service.hub.open_with(
            !call.is_direct(),
            Some(call.account().charge(Purpose::Stream, 0)),
        ));
        let backlog = Arc::downgrade(&stream);
        call.release_backlog_with(move || {
            if let Some(stream) = backlog.upgrade() {
                stream.rewind();
            }
        });
        let closing = call.streams_closing();
        let end = async move {
            tokio::select! {
                status = end => End::Failed(status),
                () = closing => End::Orderly,
            }
        };
        Self {
            service,
            call,
            stream,
            inbound: Some(inbound),
            who,
            watcher: None,
            catch_up: CatchUp::default(),
            ticker: None,
            end: Some(end.boxed()),
        }
    }

    pub(super) fn into_body(self) -> Body {
        let frames = stream::unfold(Some(Box::new(self)), async |responses| {
            let mut responses = responses?;
            match responses.next().await {
                Ok(chunk) => Some((Ok(Frame::data(chunk)), Some(responses))),
                Err(status) => {
                    let mut trailers = HeaderMap::new();
                    let added = status.add_header(&mut trailers);
                    Some((added.map(|()| Frame::trailers(trailers)), None))
                }
            }
        });
        Body::new(StreamBody::new(frames))
    }

    /// Waits for the next chunk of the body, or for the final status.
    async fn next(&mut self) -> Result<Bytes, Status> {
        let mut may_have_items = true;
        loop {
            let Some(end) = &mut self.end else {
                return self.take_chunk().ok_or_else(|| EtcdError::Stopped.into());
            };
            self.catch_up.start(&self.service, &self.stream, &self.call);
            let may_receive = self.stream.has_capacity();
            let inbound = self.inbound.as_mut().filter(|_| may_receive);
            tokio::select! {
                biased;
                end = end => match end {
                    End::Failed(status) => return Err(status),
                    End::Orderly => {
                        self.end = None;
                        self.catch_up = CatchUp::default();
                        self.stream.finish(self.service.node.view().compacted_revision());
                    }
                },
                read = self.catch_up.finish() => read?,
                Some(_) = async { Some(self.ticker.as_mut()?.tick().await) } => self.stream.tick(),
                Some(request) = async { Some(inbound?.message().await) } => match request {
                    Ok(Some(request)) => self.handle_request(request),
                    // Half-closed: the client sends no more requests but still receives.
                    Ok(None) => self.inbound = None,
                    Err(status) if status.code() == Code::ResourceExhausted => return Err(status),
                    Err(_) => return Err(Status::cancelled("etcdserver: watch canceled")),
                },
                () = ready(()), if may_have_items => {
                    if let Some(chunk) = self.take_chunk() {
                        return Ok(chunk);
                    }
                    may_have_items = false;
                    continue;
                }
                () = self.stream.woken() => {}
            }
            may_have_items = true;
        }
    }

    /// Encodes about one frame of queued items as a chunk. A revision that does not fit is passed
    /// to [`Call::send`] instead, which sends it after the chunk without copying its events.
    fn take_chunk(&mut self) -> Option<Bytes> {
        let frame_bytes = self.service.node.view().memory().frame_bytes();
        let mut chunk = Vec::new();
        while let Some(item) = self.stream.take_within(frame_bytes - chunk.len()) {
            if !self.may_deliver(&item) {
                self.end = Some(ready(End::Failed(AuthError::WatchRevoked.into())).boxed());
                return Some(chunk.into());
            }
            let header = self.service.node.header(0);
            let space = frame_bytes - chunk.len();
            if self.call.is_direct() && item.bytes() > space && !item.events().is_empty() {
                let reload = history::reload(&self.service, &self.stream, &item, header);
                self.call
                    .send(item.encode(header, WATCH_FRAGMENT_BYTES), reload);
                return Some(chunk.into());
            }
            let messages = item.encode(header, WATCH_FRAGMENT_BYTES);
            chunk.reserve(messages.remaining());
            chunk.put(messages);
            // A call that is converted gets one item at a time. The converter would keep the rest
            // of a chunk in a buffer that eviction cannot release.
            if chunk.len() >= frame_bytes || !self.call.is_direct() {
                break;
            }
        }
        (!chunk.is_empty()).then(|| chunk.into())
    }

    /// Checks the user's permission for each event. The check at creation is not enough, because
    /// the permission may have been revoked since. A new replica also accepts watches before it has
    /// received any user.
    fn may_deliver(&mut self, item: &Item) -> bool {
        let events = item.events().iter();
        let keys = events.filter_map(|event| Some(&event.kv.as_ref()?.key[..]));
        let guard = self.service.node.guard();
        guard.may_deliver(&self.who, &mut self.watcher, keys)
    }

    fn create(&mut self, create: &WatchCreateRequest) {
        // An empty key stands for the smallest one.
        let key: &[u8] = if create.key.is_empty() {
            &[0]
        } else {
            &create.key
        };
        let guard = self.service.node.guard();
        match guard.check_watch(&self.who, key, &create.range_end) {
            Ok(watcher) => self.watcher = watcher,
            // etcd reports a negative revision before a missing permission. `WatchStream::create`
            // refuses such a request.
            Err(error) if create.start_revision >= 0 => {
                return self.stream.reject(error.cancel_reason());
            }
            Err(_) => {}
        }
        self.stream.create(create);
        if create.progress_notify && self.ticker.is_none() {
            // Add jitter, so that streams opened together do not tick together.
            let interval = self.service.progress_interval;
            let jitter = rand::rng().random_range(Duration::ZERO..=interval / 10);
            let ticker = self.ticker.insert(tokio::time::interval(interval + jitter));
            ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticker.reset();
        }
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
}
