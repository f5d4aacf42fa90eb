//! Encoded gRPC messages, made of parts that may be shared with other responses.

use bytes::{Buf, BufMut as _, Bytes};
use prost::Message;

use super::Frames;
use crate::codec::PREFIX_BYTES;
use crate::limits::FRAME_BYTES;

/// A sequence of bytes whose parts are produced as they are read.
#[derive(Default)]
pub struct Pieces {
    current: Bytes,
    following: Option<Box<dyn Iterator<Item = Bytes> + Send>>,
    remaining: usize,
    /// The parts are [`Frames`], so a whole one keeps nothing else in memory.
    are_frames: bool,
}

impl Pieces {
    /// Joins `parts`, none of which is empty, and whose total size is `bytes`.
    pub(crate) fn new(
        mut parts: impl Iterator<Item = Bytes> + Send + 'static,
        bytes: usize,
    ) -> Self {
        Self {
            current: parts.next().unwrap_or_default(),
            following: Some(Box::new(parts)),
            remaining: bytes,
            are_frames: false,
        }
    }

    /// Encodes the start of a gRPC message: the prefix and `message`. The prefix's length includes
    /// `more_bytes` of fields that the caller appends. A length beyond 32 bits is written as the
    /// maximum, which the client rejects.
    pub(crate) fn frame(message: &impl Message, more_bytes: usize) -> Bytes {
        let bytes = message.encoded_len();
        let mut framed = Vec::with_capacity(PREFIX_BYTES + bytes);
        framed.put_u8(0);
        framed.put_u32(u32::try_from(bytes + more_bytes).unwrap_or(u32::MAX));
        message
            .encode(&mut framed)
            .expect("a vector grows as needed");
        framed.into()
    }

    /// Encodes `message` as one whole gRPC message.
    pub(crate) fn of(message: &impl Message) -> Self {
        Self::frame(message, 0).into()
    }

    /// Takes the next `bytes` so that they do not keep the rest in memory, which usually needs a copy.
    pub(super) fn take_frame(&mut self, bytes: usize) -> Bytes {
        if self.are_frames && bytes == FRAME_BYTES[0] && self.current.len() == bytes {
            let frame = self.current.clone();
            self.advance(bytes);
            return frame;
        }
        let mut copy = Vec::with_capacity(bytes.min(self.remaining));
        copy.put(self.take(bytes));
        copy.into()
    }
}

impl From<Bytes> for Pieces {
    fn from(current: Bytes) -> Self {
        Self {
            remaining: current.len(),
            current,
            following: None,
            are_frames: false,
        }
    }
}

impl From<Frames> for Pieces {
    fn from(frames: Frames) -> Self {
        let bytes = frames.len();
        Self {
            are_frames: true,
            ..Self::new(frames.into_parts(), bytes)
        }
    }
}

impl Buf for Pieces {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        &self.current
    }

    fn advance(&mut self, mut bytes: usize) {
        assert!(bytes <= self.remaining, "advanced past the end");
        self.remaining -= bytes;
        while bytes >= self.current.len() {
            bytes -= self.current.len();
            self.current = Bytes::new();
            match self.following.as_mut().and_then(Iterator::next) {
                Some(next) => self.current = next,
                None => return,
            }
        }
        self.current.advance(bytes);
    }
}
