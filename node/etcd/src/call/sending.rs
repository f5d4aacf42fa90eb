//! The part of a call's response that the connection has not written yet, and its eviction.
//!
//! A message is first *prepared*: the call has its memory, and perhaps a turn, while a service
//! builds it. Once it is encoded, it takes over that memory and is cut into frames. No frame shares
//! its memory with the rest, so that evicting the message frees all of it.

use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::{Buf as _, Bytes};
use standby_interface::budget::{Budget, Eviction, Holder, Pace, Reservation, Turn};
use standby_interface::limits::RELEASE_AFTER;
use tokio::time::Instant;

use super::{Pieces, Reload, Shared};
use crate::limits::{FRAMES_IN_FLIGHT, RELOAD_WINDOW_BYTES};

/// The size that a watch stream reports for its backlog, whose real size is unknown here. The budget
/// evicts the largest holders first, so a connection's backlogs come after its other responses.
const NOMINAL_BACKLOG_BYTES: u64 = 1;

#[derive(Default)]
pub(super) struct Sending {
    /// The turn in which the next message is being built.
    turn: Option<Turn>,
    /// The memory that is reserved for the next message.
    prepared: Option<Reservation>,
    /// The message that is being cut into frames.
    current: Option<Message>,
    /// The message of [`super::Call::send`], which follows `current`.
    enqueued: Option<Message>,
    /// The memory of large chunks that had to be passed to the connection whole.
    large_frames: Option<Reservation>,
    /// The number of frames that the connection has taken but not written.
    frames_in_flight: usize,
    /// Woken when the connection has written a frame.
    waker: Option<Waker>,
    /// How far the client is behind in reading.
    pace: Pace,
    /// When the watch stream's backlog was last released.
    released_at: Option<Instant>,
}

struct Message {
    /// The next bytes to send. After an eviction or a reload, they end before the message does.
    loaded: Pieces,
    memory: Option<Reservation>,
    reload: Option<Reload>,
    /// The size of the whole message.
    bytes: usize,
    /// How many of its bytes the connection has taken.
    sent: usize,
    /// The value of `sent` at the last reload.
    loaded_at: usize,
}

/// What to do for the next frame.
pub(super) enum Step {
    Send(Bytes),
    /// The rest of the current message is not in memory, and must be built again.
    Reload(Reload),
    /// No message is being sent.
    PollBody,
}

impl Sending {
    /// Holds `memory` for the next message, and `turn` until that message is encoded.
    pub(super) fn prepare(&mut self, memory: Reservation, turn: Option<Turn>) {
        self.turn = turn;
        self.prepared = Some(memory);
    }

    pub(super) fn prepared_bytes(&self) -> u64 {
        self.prepared.as_ref().map_or(0, Reservation::bytes)
    }

    /// Returns the memory and the turn of the next message to the budget.
    pub(super) fn release_prepared(&mut self) {
        self.prepared = None;
        self.turn = None;
    }

    pub(super) const fn has_turn(&self) -> bool {
        self.turn.is_some()
    }

    pub(super) fn end_turn(&mut self) {
        self.turn = None;
    }

    /// Gives the prepared memory to a message that is now encoded, and ends the turn.
    fn message(&mut self, loaded: Pieces, reload: Option<Reload>) -> Message {
        let bytes = loaded.remaining();
        let mut memory = self.prepared.take();
        if let Some(memory) = &mut memory {
            memory.resize(bytes as u64);
        }
        self.end_turn();
        Message {
            loaded,
            memory,
            reload,
            bytes,
            sent: 0,
            loaded_at: 0,
        }
    }

    pub(super) fn enqueue(&mut self, bytes: Pieces, reload: Option<Reload>) {
        self.enqueued = Some(self.message(bytes, reload));
        // The connection may never ask for the first frame, so the client is behind from now on.
        if self.pace.is_idle() {
            self.pace.advance(0, Instant::now());
        }
    }

    /// Begins to send a chunk of the body in several frames.
    pub(super) fn start(&mut self, chunk: Bytes, budget: &Budget) {
        let mut message = self.message(chunk.into(), None);
        let memory = message.memory.get_or_insert_with(|| budget.reservation());
        memory.resize(message.bytes as u64);
        self.current = Some(message);
        // The client has taken the previous message, so it starts this one without a lag. Otherwise
        // the lag of a long, slow download would add up until it is evicted.
        self.pace = Pace::default();
        self.pace.advance(0, Instant::now());
    }

    /// Charges the budget for a large chunk that the connection gets as one frame.
    pub(super) fn reserve_large_frame(&mut self, bytes: usize, budget: &Budget) {
        if self.large_frames.is_none() {
            self.pace = Pace::default();
        }
        let memory = self
            .large_frames
            .get_or_insert_with(|| budget.reservation());
        memory.resize(memory.bytes() + bytes as u64);
    }

    pub(super) const fn has_large_frames(&self) -> bool {
        self.large_frames.is_some()
    }

    /// Is ready if the connection may take another frame. Otherwise `waker` is woken once it may.
    pub(super) fn poll_capacity(&mut self, waker: &Waker) -> Poll<()> {
        if self.frames_in_flight < FRAMES_IN_FLIGHT {
            return Poll::Ready(());
        }
        self.waker = Some(waker.clone());
        Poll::Pending
    }

    pub(super) fn frame_taken(&mut self, bytes: usize) {
        self.frames_in_flight += 1;
        self.pace.advance(bytes, Instant::now());
    }

    /// Returns the waker of a body that waits to send its next frame.
    pub(super) fn frame_written(&mut self, bytes: usize) -> Option<Waker> {
        self.frames_in_flight -= 1;
        if let Some(memory) = &mut self.large_frames {
            memory.resize(memory.bytes().saturating_sub(bytes as u64));
        }
        if self.frames_in_flight == 0 {
            self.large_frames = None;
        }
        self.waker.take()
    }

    /// Notes that the service has nothing to send, so that the wait does not count as the client's
    /// lag. A client that has not taken its large frames is still behind.
    pub(super) fn note_idle(&mut self) {
        if self.large_frames.is_none() {
            self.pace = Pace::default();
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.current.is_none() && self.enqueued.is_none()
    }

    pub(super) fn step(&mut self, frame_bytes: usize) -> Step {
        if self.current.is_none() {
            self.current = self.enqueued.take();
        }
        let Some(message) = &mut self.current else {
            return Step::PollBody;
        };
        if !message.loaded.has_remaining()
            && let Some(reload) = &message.reload
        {
            message.loaded = Pieces::default();
            message.memory = None;
            return Step::Reload(reload.clone());
        }
        let frame = message.loaded.take_frame(frame_bytes);
        message.sent += frame.len();
        if message.sent == message.bytes {
            self.current = None;
        }
        Step::Send(frame)
    }

    /// Continues the current message from `whole`, its reloaded copy. Returns false if the copy has
    /// another size. Only about twice what the client read of the previous load is kept, so that a
    /// slow client holds little memory.
    pub(super) fn resume(&mut self, mut whole: Pieces, mut memory: Reservation) -> bool {
        let current = self.current.as_mut();
        let Some(message) = current.filter(|message| message.bytes == whole.remaining()) else {
            return false;
        };
        whole.advance(message.sent);
        let window = RELOAD_WINDOW_BYTES.max(2 * (message.sent - message.loaded_at));
        message.loaded = whole.take_frame(window).into();
        drop(whole);
        memory.resize(message.loaded.remaining() as u64);
        message.memory = Some(memory);
        message.loaded_at = message.sent;
        self.pace = Pace::default();
        true
    }

    /// The messages that `eviction` applies to. Those that can be reloaded are released, and the
    /// others are aborted.
    fn messages(&mut self, eviction: Eviction) -> impl Iterator<Item = &mut Message> {
        let messages = self.current.iter_mut().chain(&mut self.enqueued);
        messages.filter(move |message| match eviction {
            Eviction::Release => message.reload.is_some(),
            Eviction::Abort => message.reload.is_none(),
        })
    }
}

impl Holder for Shared {
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64 {
        let mut sending = self.sending.lock();
        if !sending.pace.allows(eviction, now) {
            return 0;
        }
        // Without a memory limit, an abort leaves the message in memory and only ends its
        // reservation. After that, there is nothing left to evict.
        let has_limit = self.connection.memory.limit().is_some();
        let held = |message: &mut Message| match &message.memory {
            Some(memory) => memory.bytes(),
            None if has_limit || message.reload.is_some() => message.loaded.remaining() as u64,
            None => 0,
        };
        let messages: u64 = sending.messages(eviction).map(held).sum();
        match eviction {
            Eviction::Release => {
                // A backlog that was just released gets the same grace period as a message.
                let is_due = sending
                    .released_at
                    .is_none_or(|at| now >= at + RELEASE_AFTER);
                if is_due && self.release_backlog.get().is_some() {
                    messages + NOMINAL_BACKLOG_BYTES
                } else {
                    messages
                }
            }
            Eviction::Abort => {
                messages + sending.large_frames.as_ref().map_or(0, Reservation::bytes)
            }
        }
    }

    fn connection(&self) -> usize {
        Arc::as_ptr(&self.connection).addr()
    }

    fn evict(&self, eviction: Eviction) {
        let mut sending = self.sending.lock();
        match eviction {
            Eviction::Release => {
                for message in sending.messages(eviction) {
                    message.memory = None;
                    message.loaded = Pieces::default();
                }
                sending.released_at = Some(Instant::now());
                drop(sending);
                if let Some(release) = self.release_backlog.get() {
                    release();
                }
            }
            Eviction::Abort => {
                if self.connection.memory.limit().is_some() {
                    self.connection.aborted.cancel();
                }
                for message in sending.messages(eviction) {
                    message.memory = None;
                }
                sending.large_frames = None;
            }
        }
    }
}
