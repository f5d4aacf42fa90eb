//! Object records, and transaction IDs as times.

use std::io::Write;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use standby_zeo_protocol::{DecodeError, Encoding, Oid, RecordError, Tid, record};

use crate::dump;

/// Python 2's format: the class as two strings, and references with a class, without one, and weak.
pub const LEGACY: &[u8] = b"((U\x03appq\x01U\x04Pageq\x02tNt.](\
    (U\x08\0\0\0\0\0\0\0\xffq\x03h\x01tQU\x08\0\0\0\0\0\0\0\x02Q](U\x01w(h\x03teQe.";
pub const BLOB: &[u8] = b"\x80\x03cZODB.blob\nBlob\nq\0.\x80\x03N.";

pub fn length(value: i64) -> Vec<u8> {
    [
        &b"\x80\x03cBTrees.Length\nLength\nq\0."[..],
        &dump(Encoding::Pickle, value),
    ]
    .concat()
}

pub fn compress(data: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(b".z".to_vec(), Compression::fast());
    encoder
        .write_all(data)
        .and_then(|()| encoder.finish())
        .expect("it is in memory")
}

pub fn references(data: &[u8]) -> Result<Vec<Oid>, RecordError> {
    let mut found = Vec::new();
    record::references(data, |oid| found.push(oid)).map(|()| found)
}

#[test]
fn python_2_records_are_read_plain_and_compressed() {
    for data in [LEGACY.to_vec(), compress(LEGACY)] {
        assert_eq!(references(&data), Ok(vec![Oid(0xff), Oid(2)]));
        assert_eq!(record::class_name(&data).as_deref(), Some("app.Page"));
        assert!(!record::is_blob(&data) && !record::is_opaque(&data));
    }
}

#[test]
fn a_blob_is_recognized_by_its_class_only() {
    assert!(record::is_blob(BLOB) && record::is_blob(&compress(BLOB)));
    assert!(!record::is_blob(b"capp\nFile\n.cZODB.blob\nBlob\n."));
}

#[test]
fn an_unreadable_record_is_an_error() {
    for data in [LEGACY.to_vec(), compress(LEGACY)] {
        for len in 0..data.len() {
            assert!(references(&data[..len]).is_err(), "{len} bytes");
        }
    }
    assert_eq!(
        references(b".e secret"),
        Err(RecordError::Transformed(b'e'))
    );
    assert!(record::is_opaque(b".e secret"));
    assert_eq!(references(b"N.K\x01Q."), Err(RecordError::Reference));
    assert_eq!(references(b"N.C\x03abcQ."), Err(RecordError::Reference));
    assert!(matches!(
        references(b"N.h\x05Q."),
        Err(RecordError::Pickle(DecodeError::Malformed(_)))
    ));
}

#[test]
fn deep_nesting_and_a_huge_memo_index_are_scanned() {
    let reference = b"N.C\x08\0\0\0\0\0\0\0\x07r\xff\xff\xff\xff0j\xff\xff\xff\xffQ";
    let data = [reference, &b"\x85".repeat(200_000)[..], b"."].concat();
    assert_eq!(references(&data), Ok(vec![Oid(7)]));
}

#[test]
fn references_are_found_wherever_a_part_of_a_compressed_record_ends() {
    for size in (64_u32 << 10) - 50..(64 << 10) + 10 {
        let string = [&b"B"[..], &size.to_le_bytes(), &vec![7; size as usize]].concat();
        let line = [&b"V"[..], &vec![b'x'; 3 * size as usize], b"\n"].concat();
        let reference = b"C\x08\0\0\0\0\0\0\0\x07capp\nPage\n\x86q\x01Q";
        let data = [&b"N.("[..], &string, reference, &line, b"h\x01Qt."].concat();
        assert_eq!(references(&compress(&data)), Ok(vec![Oid(7); 2]), "{size}");
    }
}

#[test]
fn a_scan_takes_memory_for_values_and_lines_but_not_for_strings() {
    const BYTES_MAX: usize = 1 << 20;
    let scan = |state: &[&[u8]]| {
        let data = compress(&[b"N.", &state.concat()[..], b"."].concat());
        record::references_within(&data, BYTES_MAX, drop)
    };
    let long = |byte| vec![byte; 2 << 20];
    assert_eq!(scan(&[b"B\0\0\x20\0", &long(0)]), Ok(()));
    let cut = scan(&[b"B\0\0\x21\0", &long(0)]);
    assert_eq!(cut, Err(DecodeError::Truncated.into()));
    // These are values, marks, memo entries and a line.
    for (start, byte) in [(b"N", b'N'), (b"N", b'('), (b"N", 0x94), (b"V", b'x')] {
        let refusal = RecordError::TooManyValues(BYTES_MAX);
        assert_eq!(scan(&[start, &long(byte)]), Err(refusal));
    }
}

#[test]
fn an_error_escapes_the_class() {
    let described = record::describe(Oid(1), b"capp\x1b[2J\nPa\rge\n.N.");
    assert!(
        described.ends_with(r"of class app\u{1b}[2J.Pa\rge"),
        "{described}"
    );
}

#[test]
fn only_plain_integer_lengths_are_resolved() {
    let resolve = |new: &[u8]| record::resolve_length(&length(10), &length(300), new);
    assert_eq!(resolve(&length(7)).unwrap(), length(297));
    assert!(
        resolve(b"cBTrees.Length\nLength\nq\x01.I11\n.")
            .unwrap()
            .ends_with(b"M\x2d\x01.")
    );
    for other in [
        &length(i64::MAX)[..],
        &compress(&length(1)),
        &[length(1), b"x".to_vec()].concat(),
        b"cBTrees.Length\nLength\n.G?\xf0\0\0\0\0\0\0.",
        b"cBTrees.Length\nLength\n.\x88.",
        b"capp\nLength\n.K\x01.",
    ] {
        assert_eq!(resolve(other), None);
    }
}

#[test]
fn transaction_ids_increase_whatever_the_clock_says() {
    let last = Tid::from_unix(1_700_000_000.0);
    assert_eq!(
        last.next_at(1_700_000_001.0),
        Tid::from_unix(1_700_000_001.0)
    );
    for clock in [1_700_000_000.0, 0.0, -1e300, f64::NAN] {
        assert_eq!(last.next_at(clock), last.next());
    }
    assert_eq!(Tid::from_unix(f64::INFINITY), Tid::MAX);
    assert!(Tid::MAX.to_unix() > 2.5e11 && Tid::ZERO.to_unix() < -2.2e9);
}
