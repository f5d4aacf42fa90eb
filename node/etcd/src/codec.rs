//! A gRPC protobuf codec with small initial buffers.
//!
//! tonic allocates 8 KiB per request and response, although most messages need a few hundred bytes.
//! With many concurrent requests that overflows the CPU cache, and streams hold their buffers for
//! as long as they last. Larger messages grow their buffer as needed.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::ProstCodec;

/// Size of the compression flag and the length that precede each gRPC message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Initial buffer size. It fits a typical put with its headers, and most responses.
const MESSAGE_BUFFER_BYTES: usize = 1 << 10;
/// A stream's messages are flushed once they total this size. This is tonic's default.
const MESSAGE_YIELD_BYTES: usize = 32 << 10;

/// The prost codec with [`MESSAGE_BUFFER_BYTES`] buffers.
#[derive(Clone, Copy, Debug)]
pub struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

fn settings() -> BufferSettings {
    BufferSettings::new(MESSAGE_BUFFER_BYTES, MESSAGE_YIELD_BYTES)
}

impl<T, U> Codec for SmallBuffers<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = <ProstCodec<T, U> as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(settings())
    }
}

/// Follows the gRPC messages of a stream, whose frames may hold several or a part of one.
#[derive(Default)]
pub(crate) struct MessageCursor {
    prefix: [u8; PREFIX_BYTES],
    prefix_seen: usize,
    /// The bytes that remain of the current message.
    remaining: usize,
    /// The declared size of the current message.
    length: usize,
    largest: usize,
}

impl MessageCursor {
    /// Returns the number of messages whose prefix ends in `data`.
    pub(crate) fn advance(&mut self, mut data: &[u8]) -> u64 {
        let mut messages = 0;
        while let Some((byte, rest)) = data.get(self.remaining..).and_then(<[u8]>::split_first) {
            (data, self.remaining) = (rest, 0);
            self.prefix[self.prefix_seen] = *byte;
            self.prefix_seen = (self.prefix_seen + 1) % PREFIX_BYTES;
            if self.prefix_seen == 0 {
                let [_is_compressed, length @ ..] = self.prefix;
                self.largest = self.largest.max(self.length);
                self.length = u32::from_be_bytes(length) as usize;
                self.remaining = self.length;
                messages += 1;
            }
        }
        self.remaining -= data.len();
        messages
    }

    /// The most bytes that have passed of any one message.
    pub(crate) fn largest_bytes(&self) -> usize {
        self.largest.max(self.length - self.remaining)
    }
}
