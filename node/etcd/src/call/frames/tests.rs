use bytes::Buf as _;

use super::*;
use crate::call::Pieces;

fn message() -> (Vec<u8>, Frames) {
    let bytes: Vec<u8> = (0..=250).cycle().take(3 * FULL + 10).collect();
    let mut frames = Frames::with_capacity(100);
    for part in [&bytes[..7], &bytes[7..FULL], &bytes[FULL..]] {
        frames.extend_from_slice(part);
    }
    assert_eq!(frames.len(), bytes.len());
    (bytes, frames)
}

#[test]
fn frames_of_any_size_yield_the_message() {
    for frame_bytes in [1_000, FULL - 1, FULL, 2 * FULL] {
        let (bytes, frames) = message();
        let mut pieces = Pieces::from(frames);
        let mut sent = Vec::new();
        while pieces.has_remaining() {
            let expected = frame_bytes.min(pieces.remaining());
            let frame = pieces.take_frame(frame_bytes);
            assert_eq!(frame.len(), expected);
            sent.extend(frame);
        }
        assert!(sent == bytes, "frames of {frame_bytes} bytes");
    }
}

#[test]
fn only_a_whole_frame_is_passed_on_without_a_copy() {
    let mut pieces = Pieces::from(message().1);
    for (frame_bytes, is_copy) in [(FULL, false), (10, true), (FULL - 10, true), (FULL, false)] {
        let address = pieces.chunk().as_ptr();
        assert_eq!(pieces.take_frame(frame_bytes).as_ptr() != address, is_copy);
    }
}
