//! An encoded message that is being cut into frames. No frame shares its memory with the rest, so that
//! evicting the message frees all of it.

use bytes::{Buf as _, Bytes};
use standby_interface::budget::{Eviction, Reservation};

use super::{Pieces, Reload};
use crate::limits::RELOAD_WINDOW_BYTES;

/// `loaded_at <= sent <= bytes` always holds.
pub(super) struct Message {
    rest: Rest,
    /// The size of the whole message.
    bytes: usize,
    /// How many of its bytes the connection has taken.
    sent: usize,
    /// The value of `sent` at the last reload.
    loaded_at: usize,
}

/// Where the bytes after `sent` are.
enum Rest {
    /// All are in memory, and nowhere else. Only closing the connection frees them.
    OnlyCopy(Loaded),
    /// At least the next one is in memory. An eviction, or the end of the loaded bytes, leads to
    /// `Released`.
    Cached(Loaded, Reload),
    /// None is in memory. A reload leads to `Cached`.
    Released(Reload),
}

struct Loaded {
    pieces: Pieces,
    /// `None` if the bytes are not charged to this message, as for events that watchers share.
    memory: Option<Reservation>,
}

impl Loaded {
    fn new(pieces: Pieces, mut memory: Option<Reservation>) -> Self {
        if let Some(memory) = &mut memory {
            memory.resize(pieces.remaining() as u64);
        }
        Self { pieces, memory }
    }

    fn bytes(&self) -> u64 {
        let unreserved = self.pieces.remaining() as u64;
        self.memory.as_ref().map_or(unreserved, Reservation::bytes)
    }
}

impl Message {
    pub(super) fn new(pieces: Pieces, memory: Option<Reservation>, reload: Option<Reload>) -> Self {
        let bytes = pieces.remaining();
        let loaded = Loaded::new(pieces, memory);
        let rest = match reload {
            Some(reload) => Rest::Cached(loaded, reload),
            None => Rest::OnlyCopy(loaded),
        };
        Self {
            rest,
            bytes,
            sent: 0,
            loaded_at: 0,
        }
    }

    pub(super) const fn is_sent(&self) -> bool {
        self.sent == self.bytes
    }

    /// Takes the next frame, or returns the reload that must come first.
    pub(super) fn take_frame(&mut self, frame_bytes: usize) -> Result<Bytes, Reload> {
        let loaded = match &mut self.rest {
            Rest::OnlyCopy(loaded) | Rest::Cached(loaded, _) => loaded,
            Rest::Released(reload) => return Err(reload.clone()),
        };
        let frame = loaded.pieces.take_frame(frame_bytes);
        self.sent += frame.len();
        if !loaded.pieces.has_remaining() {
            self.evict(Eviction::Release);
        }
        Ok(frame)
    }

    /// Continues a released message from `whole`, its reloaded copy. Returns false if the copy has
    /// another size. Only about twice what the client read of the previous load is kept, so that a
    /// slow client holds little memory.
    pub(super) fn resume(&mut self, mut whole: Pieces, memory: Reservation) -> bool {
        let reload = match &self.rest {
            Rest::Released(reload) if whole.remaining() == self.bytes => reload.clone(),
            _ => return false,
        };
        whole.advance(self.sent);
        let window_bytes = RELOAD_WINDOW_BYTES.max(2 * (self.sent - self.loaded_at));
        let window = whole.take_frame(window_bytes);
        drop(whole);
        self.rest = Rest::Cached(Loaded::new(window.into(), Some(memory)), reload);
        self.loaded_at = self.sent;
        true
    }

    /// The memory that `eviction` would free. Without a memory limit, an abort leaves the connection
    /// open, and so frees only a reservation.
    pub(super) fn evictable(&self, eviction: Eviction, has_memory_limit: bool) -> u64 {
        match (&self.rest, eviction) {
            (Rest::Cached(loaded, _), Eviction::Release) => loaded.bytes(),
            (Rest::OnlyCopy(loaded), Eviction::Abort)
                if has_memory_limit || loaded.memory.is_some() =>
            {
                loaded.bytes()
            }
            _ => 0,
        }
    }

    pub(super) fn evict(&mut self, eviction: Eviction) {
        match (&mut self.rest, eviction) {
            (Rest::Cached(_, reload), Eviction::Release) => {
                self.rest = Rest::Released(reload.clone());
            }
            (Rest::OnlyCopy(loaded), Eviction::Abort) => loaded.memory = None,
            _ => {}
        }
    }
}
