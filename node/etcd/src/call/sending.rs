//! The part of a call's response that the connection has not taken yet, and its eviction.

use std::task::Waker;

use bytes::{Buf as _, Bytes};
use standby_interface::budget::{Budget, Eviction, Holder, Pace, Reservation, Turn};
use tokio::time::Instant;

use super::{Pieces, Reload, Shared};
use crate::limits::RELOAD_WINDOW_BYTES;

/// What a watch stream's backlog counts as. Its size is unknown here, so it is released after all
/// responses of a known size.
const BACKLOG_BYTES: u64 = 1;

#[derive(Default)]
pub(super) struct Sending {
    /// The turn in which the next message is built.
    pub turn: Option<Turn>,
    /// The memory of that message.
    prepared: Option<Reservation>,
    current: Option<Message>,
    /// What the service sent beside its body. It follows `current`.
    enqueued: Option<Message>,
    /// The memory of frames that are too large for the share of frames.
    pub large_frames: Option<Reservation>,
    /// The frames that the connection has not written yet.
    pub frames: usize,
    /// Woken when it has written one.
    pub waker: Option<Waker>,
    pub pace: Pace,
    /// Whether the backlog was released within the grace period.
    released: Pace,
}

struct Message {
    /// The next bytes. It ends early after an eviction or a reload.
    loaded: Pieces,
    memory: Option<Reservation>,
    reload: Option<Reload>,
    bytes: usize,
    sent: usize,
    /// The value of `sent` at the last load.
    loaded_at: usize,
}

/// What to do for the next frame.
pub(super) enum Step {
    Send(Bytes),
    Reload(Reload),
    PollBody,
}

impl Sending {
    pub(super) fn prepare(&mut self, turn: Option<Turn>, memory: Option<Reservation>) {
        self.turn = turn;
        self.prepared = memory;
    }

    pub(super) fn prepared_bytes(&self) -> u64 {
        self.prepared.as_ref().map_or(0, Reservation::bytes)
    }

    /// Ends the turn for a message that is now encoded in `bytes`, and returns its memory.
    pub(super) fn finish_building(&mut self, bytes: usize) -> Option<Reservation> {
        let mut memory = self.prepared.take();
        if let Some(memory) = &mut memory {
            memory.resize(bytes as u64);
        }
        self.turn = None;
        memory
    }

    fn message(&mut self, loaded: Pieces, reload: Option<Reload>) -> Message {
        let bytes = loaded.remaining();
        Message {
            loaded,
            memory: self.finish_building(bytes),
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
        // The client has taken the last message, so a long download may be slow.
        self.pace = Pace::default();
        self.pace.advance(0, Instant::now());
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
        if let (false, Some(reload)) = (message.loaded.has_remaining(), &message.reload) {
            message.loaded = Pieces::default();
            message.memory = None;
            return Step::Reload(reload.clone());
        }
        let frame = message.loaded.copy_out(frame_bytes);
        message.sent += frame.len();
        if message.sent == message.bytes {
            self.current = None;
        }
        Step::Send(frame)
    }

    /// Continues with the reloaded message, and returns whether it is the same. Keeps only twice
    /// what the client read of the last load, so that a slow client holds little.
    pub(super) fn resume(&mut self, mut whole: Pieces, mut memory: Reservation) -> bool {
        let current = self.current.as_mut();
        let Some(message) = current.filter(|message| message.bytes == whole.remaining()) else {
            return false;
        };
        whole.advance(message.sent);
        let window = RELOAD_WINDOW_BYTES.max(2 * (message.sent - message.loaded_at));
        message.loaded = whole.copy_out(window).into();
        drop(whole);
        memory.resize(message.loaded.remaining() as u64);
        message.memory = Some(memory);
        message.loaded_at = message.sent;
        self.pace = Pace::default();
        true
    }

    /// The messages that `eviction` applies to.
    fn messages(&mut self, eviction: Eviction) -> impl Iterator<Item = &mut Message> {
        let messages = self.current.iter_mut().chain(&mut self.enqueued);
        messages.filter(move |message| message.reload.is_some() == (eviction == Eviction::Release))
    }
}

impl Holder for Shared {
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64 {
        let mut sending = self.sending.lock();
        if !sending.pace.allows(eviction, now) {
            return 0;
        }
        // Without a limit, a response that cannot be reloaded only stops counting.
        let has_limit = self.connection.memory.limit().is_some();
        let held = |message: &mut Message| match &message.memory {
            Some(memory) => memory.bytes(),
            None if has_limit || message.reload.is_some() => message.loaded.remaining() as u64,
            None => 0,
        };
        let messages: u64 = sending.messages(eviction).map(held).sum();
        match eviction {
            Eviction::Release => {
                let is_due = sending.released.is_idle() || sending.released.allows(eviction, now);
                let has_backlog = is_due && self.release_backlog.get().is_some();
                messages + if has_backlog { BACKLOG_BYTES } else { 0 }
            }
            Eviction::Abort => {
                messages + sending.large_frames.as_ref().map_or(0, Reservation::bytes)
            }
        }
    }

    fn evict(&self, eviction: Eviction) {
        let mut sending = self.sending.lock();
        if eviction == Eviction::Abort && self.connection.memory.limit().is_some() {
            self.connection.aborted.cancel();
        }
        for message in sending.messages(eviction) {
            message.memory = None;
            if message.reload.is_some() {
                message.loaded = Pieces::default();
            }
        }
        if eviction == Eviction::Abort {
            sending.large_frames = None;
            return;
        }
        sending.released = Pace::default();
        sending.released.advance(0, Instant::now());
        drop(sending);
        if let Some(release) = self.release_backlog.get() {
            release();
        }
    }
}
