//! Tracks HTTP/2 frame boundaries in a stream of bytes. The result is meaningless for other protocols.

/// The HTTP/2 connection preface (RFC 9113 §3.4). Anything else is treated as HTTP/1.1.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The default maximum of a frame's payload (§4.2), into which clients split a large message.
const FULL_PAYLOAD_BYTES: usize = 16 << 10;
/// Size of a frame header: length, type, flags and stream (RFC 9113 §4.1).
const HEADER_BYTES: usize = 9;
/// Frame types that start or continue a field block, and the flag that ends one (§6.2, §6.6,
/// §6.10).
const FIELD_BLOCKS: [u8; 3] = [1, 5, 9];
const END_HEADERS: u8 = 4;

/// A position in a stream of frames.
#[derive(Debug, Default)]
pub(crate) struct FrameCursor {
    header: [u8; HEADER_BYTES],
    /// Bytes of the current frame's header seen so far.
    header_seen: usize,
    /// Bytes of the current frame's payload still to come.
    payload_left: usize,
    /// Whether the current frame has the maximum size.
    is_full: bool,
    /// A field block continues in the next frame, so no other frame may be inserted.
    block_open: bool,
}

impl FrameCursor {
    /// The start of what a client sends.
    pub(crate) fn before_preface() -> Self {
        Self {
            payload_left: PREFACE.len(),
            ..Self::default()
        }
    }

    /// The rest of the current frame if that has the maximum size, and otherwise 0.
    pub(crate) const fn left_of_full_frame(&self) -> usize {
        if self.is_full { self.payload_left } else { 0 }
    }

    /// Whether a frame may be inserted here.
    pub(crate) fn between_frames(&self) -> bool {
        self.header_seen == 0 && self.payload_left == 0 && !self.block_open
    }

    /// Advances over `bytes`.
    pub(crate) fn advance(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.payload_left > 0 {
                let taken = self.payload_left.min(bytes.len());
                self.payload_left -= taken;
                bytes = &bytes[taken..];
                continue;
            }
            let taken = (HEADER_BYTES - self.header_seen).min(bytes.len());
            let (header, rest) = bytes.split_at(taken);
            self.header[self.header_seen..][..taken].copy_from_slice(header);
            self.header_seen += taken;
            bytes = rest;
            if self.header_seen == HEADER_BYTES {
                self.begin_payload();
            }
        }
    }

    fn begin_payload(&mut self) {
        let [high, middle, low, kind, flags, ..] = self.header;
        self.payload_left = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        self.is_full = self.payload_left >= FULL_PAYLOAD_BYTES;
        self.block_open = FIELD_BLOCKS.contains(&kind) && flags & END_HEADERS == 0;
        self.header_seen = 0;
    }
}

#[cfg(test)]
mod tests;
