use bytes::Bytes;
use proptest::prelude::*;
use standby_control::archive::{ARCHIVE_DAMAGED, NEWER_FORMAT, WRONG_KEY};
use standby_core::Entry;
use standby_interface::LEVEL_MAX;

use super::names::{BaseId, LogId};
use super::record::Tip;
use super::*;
use crate::Result;

fn keys(files: &[(&str, &str)]) -> Result<Keys> {
    let key = |name: &str, text: &str| text.repeat(if name == "current" { 1 } else { 32 });
    let files = files
        .iter()
        .map(|(name, text)| ((*name).to_owned(), key(name, text).into()));
    Keys::from_files(files.collect())
}

fn sealed(payload: &[u8], keys: &Keys) -> Bytes {
    object::seal("a", 2, payload, keys).unwrap()
}

fn both_key_sets() -> [Keys; 2] {
    [Keys::default(), keys(&[("k", "x")]).unwrap()]
}

/// Every single-bit flip and every truncation of `bytes`.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (0..bytes.len() * 8).map(|bit| {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    flipped.chain((0..bytes.len()).map(|len| bytes[..len].to_vec()))
}

#[test]
fn an_object_is_compressed_only_if_that_helps_and_encrypted_if_there_is_a_key() {
    let text = b"secret ".repeat(40_000);
    let noise = (0..8_000).flat_map(|n: u32| checksum("", &[&n.to_le_bytes()]).as_ref().to_vec());
    let noise: Vec<_> = noise.collect();
    for keys in both_key_sets() {
        assert!(sealed(&text, &keys).len() < text.len() / 20);
        let stored = sealed(&noise, &keys);
        assert!(stored.len() < noise.len() + 128);
        let is_readable = stored.windows(32).any(|window| window == &noise[..32]);
        assert_eq!(is_readable, keys.current().is_none());
        for payload in [&text, &noise, &Vec::new()] {
            assert_eq!(
                object::open("a", sealed(payload, &keys), &keys).unwrap(),
                payload
            );
        }
    }
}

#[test]
fn any_flipped_bit_truncation_or_renaming_is_damage_and_not_a_wrong_key() {
    for keys in both_key_sets() {
        let object = sealed(&[7; 100], &keys);
        for bytes in damaged(&object) {
            let error = object::open("a", bytes.into(), &keys).unwrap_err();
            assert_eq!(error.reason, ARCHIVE_DAMAGED);
        }
        let error = object::open("other", object, &keys).unwrap_err();
        assert!(error.message.contains("other is damaged"), "{error}");
    }
    let tip = Tip {
        index: Index(5),
        unix_ms: 6,
    };
    let record = record::encode("a", &tip);
    assert_eq!(record::decode("a", &record), Ok(tip));
    for bytes in damaged(&record) {
        assert_eq!(
            record::decode::<Tip>("a", &bytes).unwrap_err().reason,
            ARCHIVE_DAMAGED
        );
    }
    assert!(record::decode::<Tip>("other", &record).is_err());
}

#[test]
fn a_rotated_key_keeps_reading_and_a_missing_or_wrong_one_is_named() {
    let old = keys(&[("old", "x")]).unwrap();
    let rotated = keys(&[("old", "x"), ("new", "y"), ("current", "new")]).unwrap();
    for earlier in [&old, &Keys::default()] {
        assert_eq!(
            object::open("a", sealed(b"data", earlier), &rotated).unwrap(),
            "data"
        );
    }
    for (given, text) in [
        (old, "the given keys are [\"old\"]"),
        (Keys::default(), "the given keys are []"),
        (keys(&[("new", "z")]).unwrap(), "differs"),
    ] {
        let error = object::open("a", sealed(b"data", &rotated), &given).unwrap_err();
        assert_eq!(error.reason, WRONG_KEY);
        assert!(
            error.message.contains("key \"new\"") && error.message.contains(text),
            "{error}"
        );
    }
}

#[test]
fn unusable_keys_are_refused() {
    for (files, text) in [
        (&[][..], "needs one key"),
        (&[("a", "")], "at least 32"),
        (&[("a", "x"), ("b", "y")], "\"current\""),
        (&[("a", "x"), ("current", "b")], "[\"a\"]"),
    ] {
        let error = keys(files).err().unwrap();
        assert!(error.message.contains(text), "{error}");
    }
}

#[test]
fn a_newer_version_level_or_entry_kind_is_not_damage() {
    let none = Keys::default();
    let mut newer = sealed(b"data", &none).to_vec();
    newer.truncate(newer.len() - 32);
    newer[8] = 2;
    newer.extend(checksum("a", &[&newer]).as_ref());
    let level = object::seal("a", LEVEL_MAX + 1, b"data", &none).unwrap();
    for bytes in [newer.into(), level] {
        assert_eq!(
            object::open("a", bytes, &none).unwrap_err().reason,
            NEWER_FORMAT
        );
    }
    let (id, mut log) = log(&[1, 1, 1]);
    log[16] = 9;
    assert_eq!(
        payload::decode_log("a", id, log.into()).unwrap_err().reason,
        NEWER_FORMAT
    );
}

/// A log object with entries of these epochs, which claims to end at index 3 of epoch 1.
fn log(epochs: &[u64]) -> (LogId, Vec<u8>) {
    let mut out = Vec::new();
    payload::begin_log(&mut out, Position::START);
    for (index, epoch) in (1..).zip(epochs) {
        let position = Position::new(Epoch(*epoch), Index(index));
        payload::put_entry(&mut out, &Entry::data(position, "command".into()));
    }
    let last = Position::new(Epoch(1), Index(3));
    (
        LogId {
            first: Index(1),
            last,
            until_ms: 9,
        },
        out,
    )
}

#[test]
fn a_payload_must_match_its_name_and_its_manifest() {
    let (id, bytes) = log(&[1, 1, 1]);
    let (previous, entries) = payload::decode_log("a", id, bytes.into()).unwrap();
    assert_eq!((previous, entries.len()), (Position::START, 3));
    for epochs in [&[1, 1][..], &[1, 1, 1, 1], &[1, 1, 2], &[2, 1, 1]] {
        assert!(payload::decode_log("a", id, log(epochs).1.into()).is_err());
    }
    let mut part = Vec::new();
    payload::put_chunk(&mut part, b"chunk");
    payload::end_part(&mut part, false);
    assert_eq!(
        payload::decode_part("a", false, part.clone().into()).unwrap(),
        ["chunk"]
    );
    assert!(payload::decode_part("a", true, part.into()).is_err());
}

#[test]
fn only_names_that_this_version_writes_are_parsed() {
    let (id, _) = log(&[]);
    let name = "00000000000000000001-00000000000000000003-00000000000000000001-0000000000009";
    assert_eq!(
        (id.to_string().as_str(), LogId::parse(name)),
        (name, Some(id))
    );
    for name in [
        "1-3-1-9",
        &format!("{name}.tmp"),
        &name.replacen('1', "4", 1),
        "",
    ] {
        assert_eq!((LogId::parse(name), BaseId::parse(name)), (None, None));
    }
}

proptest! {
    #[test]
    fn no_decoder_panics(
        which in 0..4_usize,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4),
        cut in any::<prop::sample::Index>(),
        noise in prop::collection::vec(any::<u8>(), 0..64),
    ) {
        let payload = log(&[1, 1, 1]).1;
        let [plain, encrypted] = both_key_sets().map(|keys| sealed(&payload, &keys));
        let unsummed = |object: &Bytes| object[..object.len() - 32].to_vec();
        let mut bytes = [payload, unsummed(&plain), unsummed(&encrypted), vec![0]][which].clone();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        decode_anything(&bytes);
        bytes.truncate(cut.index(bytes.len()));
        decode_anything(&bytes);
        decode_anything(&[bytes, noise].concat());
    }
}

/// Encrypts as 0.9.0 did, whose key was the file's bytes without surrounding ASCII whitespace.
fn sealed_with_undecoded(file: &[u8], payload: &[u8]) -> Bytes {
    use aws_lc_rs::{aead, hkdf};
    let mut header = sealed(payload, &keys(&[("k", "x")]).unwrap()).to_vec();
    header.truncate(header.len() - payload.len() - 16 - checksum("", &[]).as_ref().len());
    let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, &header[header.len() - 32..]);
    let secret = salt.extract(file.trim_ascii());
    let key = secret.expand(&[b"standby-archive"], &aead::AES_256_GCM);
    let key = aead::LessSafeKey::new(key.unwrap().into());
    let mut body = payload.to_vec();
    let data = object::associated_data("a", &header);
    (key.seal_in_place_append_tag(object::nonce(), data, &mut body)).unwrap();
    let sum = checksum("a", &[&header, &body]);
    [&header, &body, sum.as_ref()].concat().into()
}

fn from_file(file: &[u8]) -> Keys {
    let files = [("k", file), ("current", b"\xff\xfek\0\r\0\n\0")];
    Keys::from_files(files.map(|(id, it)| (id.into(), it.into())).into()).unwrap()
}

#[test]
fn a_key_is_the_same_in_any_encoding_and_opens_what_its_undecoded_file_encrypted() {
    let opens = |object: &Bytes, keys| object::open("a", object.clone(), keys) == Ok("1".into());
    let key = "x".repeat(32);
    let noted = from_file(key.as_bytes());
    for end in ["", "\n", "\r\n", " \r\n\r\n"] {
        let text = format!("\u{feff}{key}{end}");
        for file in [
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.clone().into_bytes(),
        ] {
            let saved = from_file(&file);
            let (new, old) = (sealed(b"1", &saved), sealed_with_undecoded(&file, b"1"));
            assert!(object::open("a", old.clone(), &saved).is_ok(), "{file:?}");
            assert!(opens(&old, &noted) || end.len() > 2, "{file:?}");
            assert!(opens(&new, &noted), "{file:?}");
        }
    }
    let binary = [0xff; 32];
    let old = sealed_with_undecoded(&binary, b"1");
    assert!(object::open("a", old, &from_file(&binary)).is_ok());
}

#[test]
fn a_key_of_two_lines_is_the_same_with_either_line_end() {
    let text = format!("{0}\n{0}\n", "x".repeat(32));
    let files = [text.clone(), text.replace('\n', "\r\n")];
    for written in &files {
        let object = sealed(b"1", &from_file(written.as_bytes()));
        for read in &files {
            assert!(object::open("a", object.clone(), &from_file(read.as_bytes())).is_ok());
        }
    }
}

#[test]
fn a_trailer_leaves_the_payload_as_it_is() {
    let noise: Vec<u8> = (0..200_000).map(|_| rand::random()).collect();
    for keys in [Keys::default(), from_file(&[b'x'; 32])] {
        for payload in [&[][..], &[1], &vec![0; 200_000], &noise[..0xffff], &noise] {
            let object = object::seal_with_trailer("a", 2, payload, b"trailer", &keys).unwrap();
            let (opened, trailer) = object::open_with_trailer("a", object, &keys).unwrap();
            assert!(opened == payload && trailer == b"trailer");
        }
    }
}
