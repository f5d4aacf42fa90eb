//! A message that is written straight into frames, so that sending it needs no further copy.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::limits::FRAME_BYTES;

/// The size of every frame but the last.
const FULL: usize = FRAME_BYTES[0];

/// Bytes in frames of the largest size, each with its own allocation.
#[derive(Clone, Default)]
pub(crate) struct Frames {
    /// A few bytes that precede the frames.
    prefix: Bytes,
    full: VecDeque<Bytes>,
    last: Vec<u8>,
}

impl Frames {
    /// Prepares for about `bytes`.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self {
            prefix: Bytes::new(),
            full: VecDeque::new(),
            last: Vec::with_capacity(bytes.min(FULL)),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.prefix.len() + self.full.len() * FULL + self.last.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn extend_from_slice(&mut self, mut bytes: &[u8]) {
        while self.last.len() + bytes.len() > FULL {
            let (head, rest) = bytes.split_at(FULL - self.last.len());
            self.last.reserve_exact(head.len());
            self.last.extend_from_slice(head);
            let full = std::mem::replace(&mut self.last, Vec::with_capacity(FULL));
            self.full.push_back(exact(full));
            bytes = rest;
        }
        self.last.extend_from_slice(bytes);
    }

    pub(crate) fn set_prefix(&mut self, prefix: Bytes) {
        self.prefix = prefix;
    }

    /// The frames in order. None is empty.
    pub(super) fn into_parts(mut self) -> impl Iterator<Item = Bytes> {
        if !self.last.is_empty() {
            self.full.push_back(exact(self.last));
        }
        if !self.prefix.is_empty() {
            self.full.push_front(self.prefix);
        }
        self.full.into_iter()
    }
}

/// The budget counts the length of a frame, and not its capacity.
fn exact(frame: Vec<u8>) -> Bytes {
    frame.into_boxed_slice().into()
}

#[cfg(test)]
mod tests;
