//! Accepts the `:authority` values of old Go clients, which h2 rejects as malformed.
//!
//! etcd's client 3.4 sends a URL there and 3.5.0 sends `#initially=[…]`. etcd ignores the field.
//! Such a value is replaced in the incoming frames. A connection whose first request has a valid
//! one is passed through from then on.

mod hpack;

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

use crate::frame_cursor::PREFACE;

/// Size of a frame header: length, type, flags and stream (RFC 9113 §4.1).
const HEADER_BYTES: usize = 9;
/// The largest payload that h2 accepts with its default settings.
const PAYLOAD_MAX_BYTES: usize = 16 << 10;
/// The HEADERS frame type, and its flags that put bytes before the field block (§6.2).
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// The string `x`. It is no longer than the value it replaces, so the server's HPACK table evicts
/// no entry earlier than the client's, and the client's indexes stay valid.
const REPLACEMENT: &[u8] = b"\x01x";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Preface,
    BeforeFirstRequest,
    Rewriting,
    PassingThrough,
}

/// Rewrites a client's bytes, frame by frame.
#[derive(Debug, Default)]
struct Rewriter {
    phase: Phase,
    /// The start of an incomplete frame.
    input: BytesMut,
    output: BytesMut,
}

impl Rewriter {
    fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        if self.phase == Phase::Preface {
            if self.input.starts_with(PREFACE) {
                self.output.unsplit(self.input.split_to(PREFACE.len()));
                self.phase = Phase::BeforeFirstRequest;
            } else if !PREFACE.starts_with(&self.input) {
                self.phase = Phase::PassingThrough;
            }
        }
        while matches!(self.phase, Phase::BeforeFirstRequest | Phase::Rewriting)
            && let [high, middle, low, ..] = self.input[..]
        {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if length > PAYLOAD_MAX_BYTES {
                self.phase = Phase::PassingThrough;
            } else if self.input.len() >= HEADER_BYTES + length {
                let frame = self.input.split_to(HEADER_BYTES + length);
                self.push_frame(&frame);
            } else {
                break;
            }
        }
        if self.phase == Phase::PassingThrough {
            self.output.unsplit(std::mem::take(&mut self.input));
        }
    }

    fn push_frame(&mut self, frame: &[u8]) {
        let is_request = frame[3] == HEADERS;
        let Some(value) = is_request.then(|| invalid_authority(frame)).flatten() else {
            if is_request && self.phase == Phase::BeforeFirstRequest {
                self.phase = Phase::PassingThrough;
            }
            return self.output.extend_from_slice(frame);
        };
        self.phase = Phase::Rewriting;
        let length = frame.len() - HEADER_BYTES - value.len() + REPLACEMENT.len();
        let length = (length as u64).to_be_bytes();
        let before = &frame[3..value.start];
        let after = &frame[value.end..];
        for part in [&length[5..], before, REPLACEMENT, after] {
            self.output.extend_from_slice(part);
        }
    }
}

/// Where a HEADERS frame has a literal `:authority` value that h2 would reject.
fn invalid_authority(frame: &[u8]) -> Option<Range<usize>> {
    let has = |flag: u8| usize::from(frame[4] & flag != 0);
    let block = HEADER_BYTES + has(PADDED) + has(PRIORITY) * PRIORITY_BYTES;
    let value = hpack::find_authority(frame, block)?;
    let is_valid = (value.text).is_some_and(|text| Authority::try_from(&text[..]).is_ok());
    (!is_valid && value.at.len() >= REPLACEMENT.len()).then_some(value.at)
}

/// A reader in which invalid `:authority` values are replaced.
pub(super) struct LenientAuthority<IO> {
    io: IO,
    /// `None` once everything is passed through.
    rewriter: Option<Rewriter>,
}

impl<IO> LenientAuthority<IO> {
    pub(super) fn new(io: IO) -> Self {
        Self {
            io,
            rewriter: Some(Rewriter::default()),
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for LenientAuthority<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let is_done = |rewriter: &mut Rewriter| {
            rewriter.phase == Phase::PassingThrough && rewriter.output.is_empty()
        };
        this.rewriter.take_if(is_done);
        let Some(rewriter) = &mut this.rewriter else {
            return Pin::new(&mut this.io).poll_read(context, buffer);
        };
        let filled = buffer.filled().len();
        while rewriter.output.is_empty() {
            ready!(Pin::new(&mut this.io).poll_read(context, buffer))?;
            if buffer.filled().len() == filled {
                return Poll::Ready(Ok(()));
            }
            rewriter.push(&buffer.filled()[filled..]);
            buffer.set_filled(filled);
        }
        let taken = rewriter.output.len().min(buffer.remaining());
        buffer.put_slice(&rewriter.output[..taken]);
        rewriter.output.advance(taken);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests;
