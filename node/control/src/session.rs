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
        codec().encode(bytes, self.frames.write_buffer_mut())?;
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
mod tests {
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    fn pair(bytes: usize) -> (OperatorSession<DuplexStream>, NodeSession<DuplexStream>) {
        let (operator, node) = duplex(bytes);
        (Session::new(operator), Session::new(node))
    }

    fn order(sequence: u64) -> v1::Order {
        let order = Some(v1::order::Order::Ping(v1::Ping {}));
        v1::Order { sequence, order }
    }

    fn report(answers: u64, bytes: usize) -> v1::Report {
        v1::Report {
            answers,
            doubt: "x".repeat(bytes),
            ..v1::Report::default()
        }
    }

    #[tokio::test]
    async fn messages_arrive_in_order() {
        let (mut operator, mut node) = pair(8);
        for sequence in 1..=3 {
            operator
                .send(&order(sequence))
                .expect("the send buffer has space");
        }
        let flushing = async {
            // Only flushes; no message arrives.
            operator.recv().await
        };
        let received = async {
            for sequence in 1..=3 {
                let received = node.recv().await.expect("the session is open");
                assert_eq!(received, Some(order(sequence)));
            }
        };
        tokio::select! {
            result = flushing => panic!("{result:?}"),
            () = received => {}
        }
        drop(node);
        assert!(matches!(operator.recv().await, Ok(None)));
    }

    #[tokio::test]
    async fn receiving_continues_while_sending_is_blocked() {
        let (mut operator, mut node) = pair(16);
        // More than the connection buffers, in both directions.
        node.send(&report(1, 4_000))
            .expect("the send buffer has space");
        operator.send(&order(1)).expect("the send buffer has space");
        let serving = async {
            let command = node.recv().await.expect("the session is open");
            assert_eq!(command, Some(order(1)));
            // Keeps flushing.
            node.recv().await
        };
        tokio::select! {
            received = operator.recv() => {
                assert_eq!(received.expect("the session is open"), Some(report(1, 4_000)));
            }
            result = serving => panic!("{result:?}"),
        }
    }

    #[test]
    fn send_buffer_is_bounded_but_accepts_any_single_message() {
        let (mut operator, mut node) = pair(16);
        node.send(&report(1, UNSENT_BYTES_MAX * 2))
            .expect("a single message is always accepted");
        let refused = node
            .send(&report(2, 1))
            .expect_err("the send buffer is full");
        assert!(matches!(refused, SessionError::Full(buffered) if buffered > UNSENT_BYTES_MAX));
        let mut sequence = 0;
        let full = loop {
            sequence += 1;
            if let Err(error) = operator.send(&order(sequence)) {
                break error;
            }
        };
        assert!(matches!(full, SessionError::Full(buffered) if buffered <= UNSENT_BYTES_MAX));
    }

    #[tokio::test]
    async fn oversized_message_is_neither_sent_nor_received() {
        let (_operator, mut node) = pair(16);
        let long = node.send(&report(1, MESSAGE_BYTES_MAX));
        assert!(matches!(long, Err(SessionError::Io(_))), "{long:?}");
        let (io, mut other) = duplex(16);
        let mut operator: OperatorSession<_> = Session::new(io);
        let length = u32::try_from(MESSAGE_BYTES_MAX + 1).expect("the length fits a u32");
        other.write_u32(length).await.expect("the write succeeds");
        let error = operator.recv().await.expect_err("the frame is too long");
        assert!(error.to_string().contains("frame size too big"), "{error}");
    }

    #[tokio::test]
    async fn undecodable_frame_ends_the_session() {
        let (io, mut other) = duplex(64);
        let mut operator: OperatorSession<_> = Session::new(io);
        other
            .write_all(&[0, 0, 0, 2, 0xff, 0xff])
            .await
            .expect("the write succeeds");
        let error = operator
            .recv()
            .await
            .expect_err("the frame is not a message");
        assert!(matches!(error, SessionError::Decode(_)), "{error}");
    }
}
