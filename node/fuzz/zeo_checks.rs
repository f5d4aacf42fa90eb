//! What must hold for any input to the ZEO decoders. The fuzz targets and the property tests of
//! `standby-zeo-protocol` share these checks.

use std::io::Cursor;

use bytes::{Bytes, BytesMut};
use standby_zeo_protocol::datafs::{FileError, Reader, Record, Transaction, Writer};
use standby_zeo_protocol::limits::MEMO_COPY_BYTES_MAX;
use standby_zeo_protocol::{Decoder, Encoding, Value, extension, frame, record};

/// No opcode of one byte is written back as more than this.
const EXPANSION_MAX: usize = 64;

fn dump(encoding: Encoding, value: &Value) -> Bytes {
    let mut out = BytesMut::new();
    encoding.dump(&mut out, value);
    out.freeze()
}

/// A document that decodes is bounded by its input, and encodes to one that decodes to the same.
pub fn message(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let _ = frame::split(&mut BytesMut::from(&bytes[..]), 1 << 20);
    for encoding in [Encoding::Pickle, Encoding::Msgpack] {
        let _ = Decoder::new(encoding).decode(&bytes);
        let Ok(value) = Decoder::new(encoding).value(&bytes) else {
            continue;
        };
        assert!(!value.to_string().contains('\n'));
        for target in [Encoding::Pickle, Encoding::Msgpack] {
            let encoded = dump(target, &value);
            assert!(encoded.len() <= (bytes.len() + MEMO_COPY_BYTES_MAX) * EXPANSION_MAX);
            let again = Decoder::for_client(target)
                .value(&encoded)
                .expect("it decodes again");
            assert_eq!(dump(target, &again), encoded);
        }
    }
}

/// Any stored extension can be sent in an `undoInfo` reply, and any value can be its filter.
pub fn stored_extension(bytes: &[u8]) {
    let stored = Bytes::copy_from_slice(bytes);
    let entry = extension::undo_entry(vec![("size".into(), 1.into())], &stored);
    let _ = extension::matches(&entry, &entry);
    let _ = extension::from_value(&entry);
    for encoding in [Encoding::Pickle, Encoding::Msgpack] {
        let mut out = BytesMut::new();
        encoding.reply(&mut out, &Value::Int(1), vec![&entry]);
        let frame = frame::split(&mut out, usize::MAX)
            .expect("no limit")
            .expect("a whole frame");
        Decoder::for_client(encoding)
            .decode(&frame)
            .expect("the reply decodes");
    }
}

/// The functions on records agree with each other.
pub fn object_record(bytes: &[u8]) {
    let readable = record::references(bytes, drop).is_ok();
    assert!(!(readable && record::is_opaque(bytes)));
    let class = record::class_name(bytes);
    assert!(!record::is_blob(bytes) || class.as_deref() == Some("ZODB.blob.Blob"));
    let resolved = record::resolve_length(bytes, bytes, bytes);
    assert_eq!(resolved.is_some(), record::is_length(bytes));
    assert!(resolved.is_none_or(|resolved| record::is_length(&resolved)));
}

/// Separates the old, committed and new revision in the input of [`leaf_merge`].
pub const SEPARATOR: &[u8] = b"|";

/// Each revision is tried as a record, and as the keys and values of a bucket.
pub fn leaf_merge(bytes: &[u8]) {
    let mut parts = bytes.splitn(3, |byte| [*byte] == SEPARATOR);
    let old = parts.next().unwrap_or_default();
    let parts = [
        old,
        parts.next().unwrap_or(old),
        parts.next().unwrap_or(old),
    ];
    merged_leaf(parts);
    let class = b"\x80\x03cBTrees.OOBTree\nOOBucket\nq\0.\x80\x03(";
    let buckets = parts.map(|items| [class, items, b"t\x85."].concat());
    merged_leaf(buckets.each_ref().map(Vec::as_slice));
}

/// A merge stays within its reservation, keeps the class, invents no reference, and can be read again.
fn merged_leaf([old, committed, new]: [&[u8]; 3]) {
    let mut reserved = 0;
    let Some(merged) = record::resolve_leaf(old, committed, new, |bytes| {
        reserved += bytes;
        true
    }) else {
        return;
    };
    let pickles = record::decompress(&merged).expect("it inflates");
    assert!(pickles.len() <= reserved);
    assert!(record::is_btrees(new) && record::is_btrees(&merged));
    assert_eq!(record::class_name(&merged), record::class_name(new));
    let mut known = Vec::new();
    let sides = [committed, new].map(|side| record::references(side, |oid| known.push(oid)));
    if sides.iter().all(Result::is_ok) {
        record::references(&merged, |oid| assert!(known.contains(&oid))).expect("it is readable");
    }
    // It may be declined, because all of its values are compared now.
    if let Some(again) = record::resolve_leaf(&merged, &merged, &merged, |_| true) {
        let third = record::resolve_leaf(&again, &again, &again, |_| true);
        assert!(third.is_none_or(|third| third == again));
    }
}

/// All transactions of a `Data.fs`.
pub fn read_all(file: &[u8]) -> Result<Vec<(Transaction, Vec<Record>)>, FileError> {
    let mut reader = Reader::new(Cursor::new(file))?;
    let mut all = Vec::new();
    while let Some(transaction) = reader.next_transaction()? {
        let records = std::iter::from_fn(|| reader.next_record().transpose());
        all.push((transaction, records.collect::<Result<_, _>>()?));
    }
    Ok(all)
}

/// A `Data.fs` with these transactions.
pub fn write_all(all: &[(Transaction, Vec<Record>)]) -> Result<Vec<u8>, FileError> {
    let magic = standby_zeo_protocol::datafs::Magic::Python3;
    let mut writer = Writer::new(Cursor::new(Vec::new()), magic);
    for (transaction, records) in all {
        writer.begin(transaction)?;
        records
            .iter()
            .try_for_each(|record| writer.record(record))?;
    }
    Ok(writer.finish()?.into_inner())
}

/// A file is refused with an offset, or can be copied. Only the back pointer hints may differ.
pub fn data_fs(bytes: &[u8]) {
    let without_hints = |mut all: Vec<(Transaction, Vec<Record>)>| {
        for record in all.iter_mut().flat_map(|(_, records)| records) {
            record.data_txn = None;
        }
        all
    };
    match read_all(bytes) {
        Ok(all) => {
            let copy = read_all(&write_all(&all).expect("it is writable")).expect("it is readable");
            assert_eq!(without_hints(copy), without_hints(all));
        }
        Err(error) => assert!(!matches!(error, FileError::Io(_)), "{error}"),
    }
}
