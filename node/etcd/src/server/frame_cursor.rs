//! Tracks HTTP/2 frame boundaries in outgoing bytes. The result is meaningless for other protocols.

/// Size of a frame header: length, type, flags and stream (RFC 9113 §4.1).
const HEADER_BYTES: usize = 9;
/// Frame types that start or continue a field block, and the flag that ends one (§6.2, §6.6,
/// §6.10).
const FIELD_BLOCKS: [u8; 3] = [1, 5, 9];
const END_HEADERS: u8 = 4;

/// A position in a stream of frames.
#[derive(Debug, Default)]
pub(super) struct FrameCursor {
    header: [u8; HEADER_BYTES],
    /// Bytes of the current frame's header seen so far.
    header_seen: usize,
    /// Bytes of the current frame's payload still to come.
    payload_left: usize,
    /// A field block continues in the next frame, so no other frame may be inserted.
    block_open: bool,
}

impl FrameCursor {
    /// Whether a frame may be inserted here.
    pub(super) fn between_frames(&self) -> bool {
        self.header_seen == 0 && self.payload_left == 0 && !self.block_open
    }

    /// Advances over `bytes`.
    pub(super) fn advance(&mut self, mut bytes: &[u8]) {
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
        self.block_open = FIELD_BLOCKS.contains(&kind) && flags & END_HEADERS == 0;
        self.header_seen = 0;
    }
}

#[cfg(test)]
mod tests;
