//! Counts the gRPC messages of a stream, whose frames may hold several or a part of one.

use http_body_util::BodyExt as _;
use prometheus::IntCounter;
use tonic::body::Body;

use crate::codec::PREFIX_BYTES;

/// Adds each message of `body` to `counter` as it passes.
pub(super) fn counted(body: Body, counter: IntCounter) -> Body {
    let mut cursor = Cursor::default();
    Body::new(body.map_frame(move |frame| {
        if let Some(data) = frame.data_ref() {
            counter.inc_by(cursor.advance(data));
        }
        frame
    }))
}

#[derive(Default)]
struct Cursor {
    prefix: [u8; PREFIX_BYTES],
    prefix_seen: usize,
    /// The bytes that remain of the current message.
    remaining: usize,
}

impl Cursor {
    /// Returns the number of messages whose prefix ends in `data`.
    fn advance(&mut self, mut data: &[u8]) -> u64 {
        let mut messages = 0;
        while let Some((byte, rest)) = data.get(self.remaining..).and_then(<[u8]>::split_first) {
            (data, self.remaining) = (rest, 0);
            self.prefix[self.prefix_seen] = *byte;
            self.prefix_seen = (self.prefix_seen + 1) % PREFIX_BYTES;
            if self.prefix_seen == 0 {
                let [_is_compressed, length @ ..] = self.prefix;
                self.remaining = u32::from_be_bytes(length) as usize;
                messages += 1;
            }
        }
        self.remaining -= data.len();
        messages
    }
}
