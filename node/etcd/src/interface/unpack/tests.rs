use std::io::{Cursor, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::*;

const SNAPSHOT: &[u8] = include_bytes!("../../../tests/fixtures/etcd-3.5.21.db");

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn zip(files: &[&[u8]]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default();
    writer.add_directory("backup", options).unwrap();
    for (index, content) in files.iter().enumerate() {
        writer
            .start_file(format!("backup/{index}"), options)
            .unwrap();
        writer.write_all(content).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn file_of(bytes: &[u8]) -> File {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(bytes, 0).unwrap();
    file
}

#[test]
fn a_compressed_snapshot_passes_its_checksum_and_leaves_no_file() {
    let (first, second) = SNAPSHOT.split_at(100);
    let dir = tempfile::tempdir().unwrap();
    for bytes in [
        SNAPSHOT.to_vec(),
        gzip(SNAPSHOT),
        [gzip(first), gzip(second)].concat(),
        zip(&[b"{}", SNAPSHOT]),
    ] {
        assert!(is_snapshot(file_of(&bytes)));
        let unpacked = unpack(file_of(&bytes), dir.path()).unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        Import::check(unpacked, true).unwrap();
    }
}

#[test]
fn a_refusal_names_its_cause() {
    let half = |bytes: Vec<u8>| bytes[..bytes.len() / 2].to_vec();
    let dir = tempfile::tempdir().unwrap();
    for (bytes, cause) in [
        (half(gzip(SNAPSHOT)), "cannot unpack the compressed file"),
        (half(zip(&[SNAPSHOT])), "cannot unpack the zip file"),
        (gzip(&[&[0; 512], SNAPSHOT].concat()), "no snapshot"),
        (zip(&[b"FS30"]), "no snapshot"),
        (zip(&[SNAPSHOT, SNAPSHOT]), "several snapshots"),
        (zip(&[&b""[..]; UNPACK_ENTRIES_MAX]), "more than 64 files"),
    ] {
        let error = unpack(file_of(&bytes), dir.path()).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(is_snapshot(file_of(&bytes)), cause != "no snapshot");
    }
}

#[test]
fn unpacking_stops_at_its_bound() {
    let dir = tempfile::tempdir().unwrap();
    let endless = copy_at_most(&mut io::repeat(0), dir.path(), 100);
    assert!(matches!(endless, Err(UnpackError::TooLarge(100))));
    copy_at_most(&mut io::repeat(0).take(100), dir.path(), 100).unwrap();
}
