//! Writes a large range response as its client reads it.
//!
//! The KV service first measures a [`Listing`]. It then answers with an *outline*, which is the
//! response with one empty `KeyValue` in place of each range's keys. The listing is attached to the
//! outline as the extension [`ListingBody`], which the gRPC encoder and any conversion pass on. The
//! connection finds the extension, and sends its body instead of the outline.
//!
//! The body is encoded in *windows* of a fixed size. Each window is read in a turn of its own, once
//! the client has taken the previous one. So a client holds one window, however large its response
//! is and however slowly it reads. Most listings are pages that fit one window, so the first window is
//! read in the turn that measures the listing.
//!
//! `RangeStream` differs only in its encoding, in which each window is a message of its own.

mod grpc;

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use standby_interface::budget::{Priority, Reservation};
use standby_interface::{Limit, rate_limited};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::{Response, Status};

use crate::blocking::run_blocking;
use crate::call::{Call, Frames, Pieces, Reload};
use crate::error::EtcdError;
use crate::limits::{LISTING_BATCHES_PER_TURN, LISTING_WINDOW_BYTES};
use crate::state::{Cursor, Listing, continue_if};

pub(crate) use grpc::{range_response, stream_response, txn_response};

/// The memory that a window needs while it is read. A larger last record is charged afterwards.
const WINDOW_RESERVATION_BYTES: u64 = 2 * LISTING_WINDOW_BYTES as u64;

/// How a listing is written.
pub(crate) trait Encoding: Send + Sync {
    /// Appends a record, which is an encoded `KeyValue`.
    fn write_record(
        &self,
        record: &[u8],
        is_first: bool,
        out: &mut Frames,
    ) -> Result<(), EtcdError>;

    /// Completes a window that is not empty.
    fn finish_window(&self, _window: &mut Frames) {}

    /// The trailers of a complete response.
    fn trailers(&self) -> Option<HeaderMap>;
}

/// A measured listing and its encoding. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ListingBody {
    pub listing: Arc<Listing>,
    pub encoding: Arc<dyn Encoding>,
    /// For each section, the bytes that precede its records, and follow those of the previous section.
    /// One more joint is the end of the response.
    pub joints: Arc<[Vec<u8>]>,
    /// The first window and its end, if it has been read. The call holds its memory.
    pub first_window: Option<(Frames, Cursor)>,
}

/// How far the first turn of a listing got.
enum Progress<M, C> {
    Answered(Response<M>),
    Measuring(C, Listing),
}

/// Answers `call` with the listing that `begin` starts. `respond` builds the response once the listing
/// is measured, and also gets the context that `begin` returned.
pub(crate) async fn serve<M, C>(
    call: &Call,
    begin: impl FnOnce() -> Result<(C, Listing), EtcdError>,
    respond: impl Fn(C, Listing) -> Result<Response<M>, EtcdError>,
) -> Result<Response<M>, EtcdError> {
    let progress = call.in_turn(0, |memory| {
        let (context, mut listing) = begin()?;
        measure_in_turn(&mut listing)?;
        if !listing.is_measured() {
            return Ok(Progress::Measuring(context, listing));
        }
        let mut response = respond(context, listing)?;
        if let Some(body) = response.extensions_mut().get_mut::<ListingBody>() {
            body.read_first_window(call, memory)?;
        }
        Ok(Progress::Answered(response))
    });
    let (context, mut listing) = match progress.await? {
        Progress::Answered(response) => return Ok(response),
        Progress::Measuring(context, listing) => (context, listing),
    };
    while !listing.is_measured() {
        call.in_turn(0, |_| measure_in_turn(&mut listing)).await?;
    }
    respond(context, listing)
}

/// Measures as much of `listing` as one turn allows.
fn measure_in_turn(listing: &mut Listing) -> Result<(), EtcdError> {
    (0..LISTING_BATCHES_PER_TURN).try_for_each(|_| listing.measure_batch())
}

impl ListingBody {
    /// Reads the first window, unless that has to wait for memory or for the final encoding.
    fn read_first_window(&mut self, call: &Call, mut memory: Reservation) -> Result<(), EtcdError> {
        if call.is_direct() && memory.try_grow_to(WINDOW_RESERVATION_BYTES, Priority::Low) {
            let mut end = Cursor::default();
            let window = self.read_window(&mut end)?;
            memory.resize(window.len() as u64);
            call.hold_for_next_message(memory);
            self.first_window = Some((window, end));
        }
        Ok(())
    }

    /// The response body for `call`.
    pub(crate) fn into_body(mut self, call: Call) -> Body {
        let start = self.first_window.take().map(|(window, end)| {
            self.clone().send(&call, window, Cursor::default());
            end
        });
        let trailers = self.encoding.trailers().map(Frame::trailers);
        let windows = stream::try_unfold(start.unwrap_or_default(), move |cursor| {
            let body = self.clone();
            let call = call.clone();
            async move {
                if body.is_finished(&cursor) {
                    return Ok(None);
                }
                // In a task of its own, a turn never waits for the client to poll the body.
                let task = AbortOnDropHandle::new(tokio::spawn(body.send_window(call, cursor)));
                let sent = task.await.unwrap_or(Err(EtcdError::Stopped));
                let next = sent.map_err(|error| reset(&error))?;
                // The empty frame hands control back to the connection, which sends the window.
                Ok::<_, Status>(Some((Frame::data(Bytes::new()), next)))
            }
        });
        let frames = windows.chain(stream::iter(trailers.map(Ok)));
        Body::new(StreamBody::new(frames))
    }

    fn is_finished(&self, cursor: &Cursor) -> bool {
        cursor.section == self.listing.sections().len()
    }

    /// Sends the window at `start`, and returns where the next one begins.
    async fn send_window(self, call: Call, start: Cursor) -> Result<Cursor, EtcdError> {
        let (_turn, memory) = call.turn(WINDOW_RESERVATION_BYTES).await?;
        let mut end = start.clone();
        let window = run_blocking(|| self.read_window(&mut end))?;
        if !window.is_empty() {
            call.hold_for_next_message(memory);
            self.send(&call, window, start);
        }
        Ok(end)
    }

    /// Queues the `window` that begins at `start`. It is read again if it has to be evicted.
    fn send(self, call: &Call, window: Frames, start: Cursor) {
        let reload = Reload {
            bytes: 2 * window.len() as u64,
            read: Arc::new(move || self.read_window(&mut start.clone()).ok().map(Pieces::from)),
        };
        call.send(window.into(), Some(reload));
    }

    /// Encodes one window, and advances `cursor` past it. It is empty if filters left out every key
    /// that was visited.
    fn read_window(&self, cursor: &mut Cursor) -> Result<Frames, EtcdError> {
        let mut window = Frames::with_capacity(self.listing.kvs_bytes());
        for _ in 0..LISTING_BATCHES_PER_TURN {
            if cursor.is_at_section_start() {
                window.extend_from_slice(&self.joints[cursor.section]);
            }
            let mut is_first = cursor.keys == 0;
            self.listing.read_batch(cursor, |record| {
                self.encoding.write_record(record, is_first, &mut window)?;
                is_first = false;
                Ok(continue_if(window.len() < LISTING_WINDOW_BYTES))
            })?;
            if self.is_finished(cursor) {
                window.extend_from_slice(&self.joints[cursor.section]);
            }
            if self.is_finished(cursor) || window.len() >= LISTING_WINDOW_BYTES {
                break;
            }
        }
        if !window.is_empty() {
            self.encoding.finish_window(&mut window);
        }
        Ok(window)
    }
}

/// The error that ends a response in the middle of its message, where no status can be sent. It
/// resets only this stream, with the code that gRPC clients take as `Unavailable` and retry.
fn reset(error: &EtcdError) -> Status {
    let limit = error
        .limit()
        .inspect(|limit| limit.count())
        .map(Limit::label);
    rate_limited!(tracing::warn!(limit, %error, "cannot finish a listing; its client must retry"));
    let mut status = Status::unavailable(error.to_string());
    status.set_source(Arc::new(h2::Error::from(h2::Reason::REFUSED_STREAM)));
    status
}
