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
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: usize) -> Vec<u8> {
        let length = u32::try_from(payload).expect("short").to_be_bytes();
        let mut frame = length[1..].to_vec();
        frame.extend([kind, flags, 0, 0, 0, 1]);
        frame.extend(std::iter::repeat_n(0xAA, payload));
        frame
    }

    /// Returns the frame boundaries found when advancing in chunks of `chunk` bytes.
    fn boundaries(bytes: &[u8], chunk: usize) -> Vec<usize> {
        let mut cursor = FrameCursor::default();
        let mut offset = 0;
        let mut boundaries = Vec::new();
        for chunk in bytes.chunks(chunk) {
            cursor.advance(chunk);
            offset += chunk.len();
            if cursor.between_frames() {
                boundaries.push(offset);
            }
        }
        boundaries
    }

    #[test]
    fn boundary_follows_each_frame() {
        let frames = [
            frame(1, 4, 20),
            frame(0, 0, 70_000),
            frame(4, 1, 0),
            frame(1, 5, 3),
        ];
        let ends = [29, 70_038, 70_047, 70_059];
        let bytes = frames.concat();
        assert_eq!(boundaries(&bytes, 1), ends);
        assert_eq!(boundaries(&bytes, bytes.len()), [70_059]);
        for chunk in [2, 3, 7, 9, 1_000] {
            let expected = ends.into_iter();
            let expected: Vec<_> = expected
                .filter(|end| end % chunk == 0 || *end == bytes.len())
                .collect();
            assert_eq!(boundaries(&bytes, chunk), expected, "in chunks of {chunk}");
        }
    }

    #[test]
    fn field_block_has_no_inner_boundary() {
        let frames = [frame(1, 1, 20), frame(9, 0, 10), frame(9, 4, 10)];
        assert_eq!(boundaries(&frames.concat(), 1), [29 + 19 + 19]);
    }
}
