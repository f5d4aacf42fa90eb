//! The part of a call's response that the connection has not written yet, and its eviction.
//!
//! A response moves through three stages, and a call can have a part of it in each:
//!
//! 1. A service has built a message, for which the call holds memory.
//! 2. [`Message`]: it is encoded, has taken over that memory, and is cut into frames.
//! 3. [`Unwritten`]: the connection has taken the frames.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use standby_interface::Limit;
use standby_interface::budget::{Budget, Eviction, Holder, Pace, Reservation};
use standby_interface::limits::RELEASE_AFTER;
use tokio::time::Instant;

use super::message::Message;
use super::{Pieces, Reload, Shared};
use crate::limits::FRAMES_IN_FLIGHT;

/// The size that a watch stream reports for its backlog, whose real size is unknown here. The budget
/// evicts the largest holders first, so a connection's backlogs come after its other responses.
const NOMINAL_BACKLOG_BYTES: u64 = 1;

#[derive(Default)]
pub(super) struct Sending {
    /// The memory of a message that is about to be encoded.
    next: Option<Reservation>,
    /// At most two: a chunk of the body, and then the message of [`super::Call::send`].
    messages: VecDeque<Message>,
    unwritten: Unwritten,
    /// How far the client is behind in reading.
    pace: Pace,
    /// When the watch stream's backlog was last released.
    released_at: Option<Instant>,
}

/// The frames that the connection has taken but not written.
#[derive(Default)]
struct Unwritten {
    frames: usize,
    /// The memory of large chunks that had to be passed to the connection whole.
    large_frames: Option<Reservation>,
    /// Woken when the connection has written a frame.
    waker: Option<Waker>,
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
    /// Holds `memory` for the next message.
    pub(super) fn prepare(&mut self, memory: Reservation) {
        self.next = Some(memory);
    }

    pub(super) fn prepared_bytes(&self) -> u64 {
        self.next.as_ref().map_or(0, Reservation::bytes)
    }

    /// Returns the memory of the next message to the budget.
    pub(super) fn release_prepared(&mut self) {
        self.next = None;
    }

    pub(super) fn enqueue(&mut self, bytes: Pieces, reload: Option<Reload>) {
        let memory = self.next.take();
        self.messages.push_back(Message::new(bytes, memory, reload));
        // The connection may never ask for the first frame, so the client is behind from now on.
        if self.pace.is_idle() {
            self.pace.advance(0, Instant::now());
        }
    }

    /// Begins to send a chunk of the body in several frames.
    pub(super) fn start(&mut self, chunk: Bytes, budget: &Budget) {
        let memory = self.next.take().unwrap_or_else(|| budget.reservation());
        self.messages
            .push_front(Message::new(chunk.into(), Some(memory), None));
        // The client has taken the previous message, so it starts this one without a lag. Otherwise
        // the lag of a long, slow download would add up until it is evicted.
        self.pace = Pace::default();
        self.pace.advance(0, Instant::now());
    }

    /// Charges the budget for a large chunk that the connection gets as one frame.
    pub(super) fn reserve_large_frame(&mut self, bytes: usize, budget: &Budget) {
        if self.unwritten.large_frames.is_none() {
            self.pace = Pace::default();
        }
        let memory = self
            .unwritten
            .large_frames
            .get_or_insert_with(|| budget.reservation());
        memory.resize(memory.bytes() + bytes as u64);
    }

    pub(super) const fn has_large_frames(&self) -> bool {
        self.unwritten.large_frames.is_some()
    }

    /// Is ready if the connection may take another frame. Otherwise `waker` is woken once it may.
    pub(super) fn poll_capacity(&mut self, waker: &Waker) -> Poll<()> {
        if self.unwritten.frames < FRAMES_IN_FLIGHT {
            return Poll::Ready(());
        }
        self.unwritten.waker = Some(waker.clone());
        Poll::Pending
    }

    pub(super) fn frame_taken(&mut self, bytes: usize) {
        self.unwritten.frames += 1;
        self.pace.advance(bytes, Instant::now());
    }

    /// Returns the waker of a body that waits to send its next frame.
    pub(super) fn frame_written(&mut self, bytes: usize) -> Option<Waker> {
        self.unwritten.frames -= 1;
        if let Some(memory) = &mut self.unwritten.large_frames {
            memory.resize(memory.bytes().saturating_sub(bytes as u64));
        }
        if self.unwritten.frames == 0 {
            self.unwritten.large_frames = None;
        }
        self.unwritten.waker.take()
    }

    /// Notes that the service has nothing to send, so that the wait does not count as the client's
    /// lag. A client that has not taken its large frames is still behind.
    pub(super) fn note_idle(&mut self) {
        if self.unwritten.large_frames.is_none() {
            self.pace = Pace::default();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn step(&mut self, frame_bytes: usize) -> Step {
        let Some(message) = self.messages.front_mut() else {
            return Step::PollBody;
        };
        let frame = message.take_frame(frame_bytes);
        if message.is_sent() {
            self.messages.pop_front();
        }
        frame.map_or_else(Step::Reload, Step::Send)
    }

    /// Continues after a [`Step::Reload`]; see [`Message::resume`].
    pub(super) fn resume(&mut self, whole: Pieces, memory: Reservation) -> bool {
        self.pace = Pace::default();
        let current = self.messages.front_mut();
        current.is_some_and(|message| message.resume(whole, memory))
    }
}

impl Holder for Shared {
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64 {
        let sending = self.sending.lock();
        if !sending.pace.allows(eviction, now) {
            return 0;
        }
        let has_limit = self.connection.memory.limit().is_some();
        let held = |message: &Message| message.evictable(eviction, has_limit);
        let messages: u64 = sending.messages.iter().map(held).sum();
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
                messages
                    + sending
                        .unwritten
                        .large_frames
                        .as_ref()
                        .map_or(0, Reservation::bytes)
            }
        }
    }

    fn connection(&self) -> usize {
        Arc::as_ptr(&self.connection).addr()
    }

    fn evict(&self, eviction: Eviction) {
        let mut sending = self.sending.lock();
        for message in &mut sending.messages {
            message.evict(eviction);
        }
        match eviction {
            Eviction::Release => {
                sending.released_at = Some(Instant::now());
                drop(sending);
                if let Some(release) = self.release_backlog.get() {
                    release();
                }
            }
            Eviction::Abort => {
                if self.connection.memory.limit().is_some() {
                    _ = self.connection.account.abort.set(Limit::SlowClient);
                }
                sending.unwritten.large_frames = None;
            }
        }
    }
}
