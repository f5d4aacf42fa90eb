use proptest::prelude::*;

use super::*;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

fn rewrite(bytes: &[u8], piece_bytes: usize) -> (Vec<u8>, Phase) {
    let mut rewriter = Rewriter::default();
    for piece in bytes.chunks(piece_bytes) {
        rewriter.push(piece);
    }
    (rewriter.output.to_vec(), rewriter.phase)
}

/// `www.example.com`, Huffman encoded, from RFC 7541 C.4.1.
const VALID: &[u8] = b"\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
/// `https://www.example.com`, Huffman encoded, from RFC 7541 C.6.1.
const URL: &[u8] = b"\x91\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3";

/// A connection with two requests that have this `:authority`, each encoded differently.
fn connection(value: &[u8]) -> Vec<u8> {
    let first = [b"\x83\x86\x44\x02/a\x41", value, b"\x5f\x01t"].concat();
    let second = [b"\x01\0\0\0\0\x10\x20\x00\x0a:authority", value, b"\0"].concat();
    let frames = [
        frame(4, 0, &[]),
        frame(HEADERS, 0, &first),
        // Data that looks like a field block.
        frame(0, 0, b"\x41\x02//"),
        frame(HEADERS, PADDED | PRIORITY, &second),
    ];
    [PREFACE, &frames.concat()].concat()
}

#[test]
fn invalid_authority_is_replaced_in_every_request() {
    for value in [URL, b"\x10#initially=[a:1]"] {
        for piece_bytes in [1, 7, 1_000] {
            let rewritten = rewrite(&connection(value), piece_bytes);
            assert_eq!(rewritten, (connection(REPLACEMENT), Phase::Rewriting));
        }
    }
}

#[test]
fn valid_authority_and_http_1_are_passed_through() {
    let http_1 = b"POST / HTTP/1.1\r\n\r\n".to_vec();
    for bytes in [connection(VALID), connection(b"\x0a[::1]:2379"), http_1] {
        assert_eq!(rewrite(&bytes, 1), (bytes, Phase::PassingThrough));
    }
}

#[test]
fn huffman_strings_are_decoded() {
    let block = [b"\x41", URL].concat();
    let text = hpack::find_authority(&block, 0).unwrap().text.unwrap();
    assert_eq!(text, b"https://www.example.com");
}

proptest! {
    #[test]
    fn any_field_block_gives_a_whole_frame(
        flags: u8,
        block in prop::collection::vec(prop_oneof![Just(0x41), 0_u8..4, any::<u8>()], 0..40),
    ) {
        let (output, _) = rewrite(&[PREFACE, &frame(HEADERS, flags, &block)].concat(), 5);
        let payload = &output[PREFACE.len() + HEADER_BYTES..];
        prop_assert_eq!(&output[PREFACE.len()..], frame(HEADERS, flags, payload));
    }
}
