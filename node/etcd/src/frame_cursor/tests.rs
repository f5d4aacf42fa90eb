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
