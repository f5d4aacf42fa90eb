use super::*;

fn entry() -> Entry {
    Entry::data(
        Position::new(Epoch(3), Index(7)),
        Bytes::from_static(b"put a 1"),
    )
}

#[test]
fn frame_round_trips() {
    let context = FrameContext::of_segment(5, 99);
    let mut out = Vec::new();
    encode_frame(context, 4096, &entry(), &mut out);
    let frame = decode_frame(context, &Bytes::from(out.clone())).unwrap();
    assert_eq!(
        frame,
        Frame {
            entry: entry(),
            durable: 4096,
            bytes: out.len()
        }
    );
    assert_eq!(out.len() % FRAME_ALIGN_BYTES, 0);
}

#[test]
fn every_bit_flip_is_detected() {
    let mut out = Vec::new();
    encode_frame(FrameContext::WIRE, 0, &entry(), &mut out);
    let used = FRAME_HEADER_BYTES + entry().payload.len();
    for bit in 0..used * 8 {
        let mut bytes = out.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(
            decode_frame(FrameContext::WIRE, &Bytes::from(bytes)).is_err(),
            "bit {bit}"
        );
    }
}

#[test]
fn frame_with_another_segment_or_salt_is_rejected() {
    let mut out = Vec::new();
    encode_frame(FrameContext::of_segment(5, 99), 0, &entry(), &mut out);
    let bytes = Bytes::from(out);
    for context in [
        FrameContext::of_segment(6, 99),
        FrameContext::of_segment(5, 98),
        FrameContext::WIRE,
    ] {
        assert!(decode_frame(context, &bytes).is_err());
    }
}

#[test]
fn incomplete_frame_reports_the_bytes_needed() {
    let mut out = Vec::new();
    encode_frame(FrameContext::WIRE, 0, &entry(), &mut out);
    let total = out.len();
    let bytes = Bytes::from(out);
    let needs = |n: usize| decode_frame(FrameContext::WIRE, &bytes.slice(..n)).unwrap_err();
    assert_eq!(
        needs(0),
        FrameError::Short {
            needed: FRAME_HEADER_BYTES
        }
    );
    assert_eq!(needs(total - 1), FrameError::Short { needed: total });
}
