//! One side of a control session: length-prefixed messages in both directions on one connection.
//!
//! HTTP/2 is avoided on purpose. The operator keeps a session to every node, and HTTP/2 buffers
//! would more than double the memory of each (46 KB on top of 39 KB).
//!
//! The message size and the send buffer are bounded here. Connecting and timeouts are left to the
//! caller.

use std::future::poll_fn;
use std::io;
use std::marker::PhantomData;
use std::task::Poll;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::codec::{Encoder, Framed, LengthDelimitedCodec};

use crate::v1;

/// The ALPN protocol name. An incompatible version would use a new name.
pub const PROTOCOL: &[u8] = b"standby-control/1";
/// Maximum message size.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a mirror's call, which holds the largest log entry.
pub const MIRROR_CALL_BYTES_MAX: usize = 33 << 20;
/// Maximum number of bytes buffered for a peer that is not reading. A single message may exceed it.
pub const UNSENT_BYTES_MAX: usize = 64 << 10;
/// Initial buffer capacity, enough for most messages.
const BUFFER_BYTES: usize = 1 << 10;
/// Size of the length prefix.
const HEAD_BYTES: usize = 4;

/// The operator's side of a session.
pub type OperatorSession<IO> = Session<IO, v1::Order, v1::Report>;
/// A node's side of a session.
pub type NodeSession<IO> = Session<IO, v1::Report, v1::Order>;
/// Either side of a session after `AttachMirror`.
pub type MirrorSession<IO> = Session<IO, Bytes, Bytes>;

/// Why a session failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The connection failed, or a message exceeded [`MESSAGE_BYTES_MAX`].
    #[error("control session: {0}")]
    Io(#[from] io::Error),
    /// A received frame is not a valid message.
    #[error("control session: cannot decode a message: {0}")]
    Decode(#[from] prost::DecodeError),
    /// The peer is not reading.
    #[error("control session: the send buffer is full ({0} bytes)")]
    Full(usize),
}

/// One side of a session, which sends `Out` and receives `In`.
#[derive(Debug)]
pub struct Session<IO, Out, In> {
    frames: Framed<IO, LengthDelimitedCodec>,
    kinds: PhantomData<fn(&Out) -> In>,
}

fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .length_field_length(HEAD_BYTES)
        .max_frame_length(MESSAGE_BYTES_MAX)
        .new_codec()
}

impl<IO, Out, In> Session<IO, Out, In>
where
    IO: AsyncRead + AsyncWrite + Unpin,
    Out: Message,
    In: Message + Default,
{
    /// Starts a session on a new connection.
    pub fn new(io: IO) -> Self {
        Self {
            frames: Framed::with_capacity(io, codec(), BUFFER_BYTES),
            kinds: PhantomData,
        }
    }

    /// Lowers the maximum size of messages.
    #[must_use]
    pub fn with_message_limit(mut self, bytes: usize) -> Self {
        self.frames.codec_mut().set_max_frame_length(bytes);
        self
    }

    /// Continues with a mirror's calls. Queued messages are still sent.
    pub fn into_mirror(mut self) -> MirrorSession<IO> {
        self.frames
            .codec_mut()
            .set_max_frame_length(MIRROR_CALL_BYTES_MAX);
        Session {
            frames: self.frames,
            kinds: PhantomData,
        }
    }

    /// Queues a message. It is written while [`Self::recv`] is being awaited.
    ///
    /// # Errors
    /// [`SessionError::Full`] if the send buffer is full, and [`SessionError::Io`] if the message
    /// exceeds [`MESSAGE_BYTES_MAX`]. In both cases nothing is queued.
    pub fn send(&mut self, message: &Out) -> Result<(), SessionError> {
        let buffered = self.frames.write_buffer().len();
        if buffered > 0 && buffered + HEAD_BYTES + message.encoded_len() > UNSENT_BYTES_MAX {
            return Err(SessionError::Full(buffered));
        }
        let bytes = Bytes::from(message.encode_to_vec());
        let mut codec = self.frames.codec().clone();
        codec.encode(bytes, self.frames.write_buffer_mut())?;
        Ok(())
    }

    /// Receives the next message; `None` once the peer has closed the session. Also flushes queued
    /// messages, without waiting for the flush. Cancel safe.
    ///
    /// # Errors
    /// See [`SessionError`]. Any error ends the session.
    pub async fn recv(&mut self) -> Result<Option<In>, SessionError> {
        let frame = poll_fn(|context| {
            let sent = SinkExt::<Bytes>::poll_flush_unpin(&mut self.frames, context);
            if let Poll::Ready(Err(error)) = sent {
                return Poll::Ready(Err(error));
            }
            self.frames.poll_next_unpin(context).map(Option::transpose)
        });
        match frame.await? {
            Some(bytes) => Ok(Some(In::decode(bytes)?)),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests;
