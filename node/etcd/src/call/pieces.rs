//! Encoded gRPC messages, made of parts that may be shared with other responses.

use bytes::{Buf, BufMut as _, Bytes};
use prost::Message;

use crate::codec::PREFIX_BYTES;

/// A sequence of bytes whose parts are produced as they are read.
#[derive(Default)]
pub struct Pieces {
    current: Bytes,
    following: Option<Box<dyn Iterator<Item = Bytes> + Send>>,
    remaining: usize,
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

    /// Takes the next `bytes` as a copy, so that they do not keep the rest in memory.
    pub(super) fn copy_out(&mut self, bytes: usize) -> Bytes {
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
