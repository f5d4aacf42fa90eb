//! The `Data.fs` reader and writer. Files written by ZODB are tested in `standby-zeo-transfer`.

use std::io::Cursor;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use standby_zeo_protocol::datafs::{FileError, Magic, Reader, Record, Transaction};
use standby_zeo_protocol::{Oid, Tid};

use crate::cases;
use crate::checks::{read_all, write_all};

/// The offsets of the sample's transactions, and of the status within one.
const STARTS: [usize; 4] = [4, 85, 166, 250];
const STATUS: usize = 16;

fn transaction(tid: u64, records: Vec<Record>) -> (Transaction, Vec<Record>) {
    let user = Bytes::from("ada");
    (
        Transaction {
            tid: Tid(tid),
            user,
            ..Transaction::default()
        },
        records,
    )
}

/// An object is created, changed, restored by an undo, and deleted.
fn history() -> Vec<(Transaction, Vec<Record>)> {
    let revisions = [
        (Some("first"), None),
        (Some("other"), None),
        (Some("first"), Some(1)),
        (None, None),
    ];
    let revisions = (1..).zip(revisions).map(|(tid, (data, data_txn))| {
        let data = data.map(Bytes::from);
        let data_txn = data_txn.map(Tid);
        transaction(
            tid,
            vec![Record {
                oid: Oid(9),
                data,
                data_txn,
            }],
        )
    });
    revisions.collect()
}

pub fn sample() -> Vec<u8> {
    write_all(&history()).expect("it is valid")
}

fn changed(at: usize, byte: u8) -> Vec<u8> {
    let mut file = sample();
    file[at] = byte;
    file
}

#[test]
fn an_undo_is_written_as_a_back_pointer() {
    assert_eq!(
        sample()
            .windows(5)
            .filter(|window| window == b"first")
            .count(),
        1
    );
    assert_eq!(read_all(&sample()).unwrap(), history());
}

#[test]
fn a_wrong_hint_does_not_change_the_data() {
    let mut all = history();
    all[2].1[0].data_txn = Some(Tid(2));
    let copy = read_all(&write_all(&all).unwrap()).unwrap();
    assert_eq!(
        copy[2].1,
        [Record {
            data_txn: None,
            ..all[2].1[0].clone()
        }]
    );
}

#[test]
fn a_record_past_the_limit_names_its_object() {
    // The first transaction of the sample, with a longer record. Untouched zeros take no memory.
    const RECORD_AT: usize = 30;
    let data_len: u64 = (256 << 20) + 1;
    let transaction_len = (RECORD_AT - STARTS[0] + 42) as u64 + data_len;
    let end = STARTS[0] + usize::try_from(transaction_len).unwrap();
    let mut file = vec![0; end + 8];
    file[..RECORD_AT + 42].copy_from_slice(&sample()[..RECORD_AT + 42]);
    for (at, word) in [
        (STARTS[0] + 8, transaction_len),
        (RECORD_AT + 34, data_len),
        (end, transaction_len),
    ] {
        file[at..at + 8].copy_from_slice(&word.to_be_bytes());
    }
    let error = read_all(&file).unwrap_err();
    assert!(
        matches!(
            error,
            FileError::RecordTooLarge {
                oid: Oid(9),
                tid: Tid(1),
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn every_truncation_inside_a_transaction_names_its_start() {
    let file = sample();
    for len in (4..file.len()).filter(|len| !STARTS.contains(len)) {
        let start = *STARTS.iter().rfind(|&&start| start < len).unwrap() as u64;
        let result = read_all(&file[..len]);
        assert!(
            matches!(result, Err(FileError::Truncated(at)) if at == start),
            "{len}: {result:?}"
        );
    }
}

#[test]
fn damage_is_reported_with_its_offset() {
    for (at, byte, expected) in [
        (0, b'X', "not a FileStorage file"),
        (
            85 + 7,
            1,
            "offset 85: transaction 0x0000000000000001 is not later",
        ),
        (85 + 15, 3, "offset 85: the transaction is shorter"),
        (
            85 + STATUS,
            b'?',
            "offset 85: the transaction has the unknown status '?'",
        ),
        (85 + STATUS, b'c', "offset 85: more data follows"),
        (165, 0, "offset 85: the lengths"),
        (111 + 15, 7, "offset 111: the record does not belong"),
        (111 + 16, 1, "offset 111: the record's previous revision"),
        (
            111 + 33,
            1,
            "offset 111: the record is damaged or uses versions",
        ),
        (111 + 34, 1, "offset 111: the record extends past"),
        (
            192 + 49,
            192,
            "offset 192: no revision of 0x0000000000000009 is at 192",
        ),
    ] {
        let error = read_all(&changed(at, byte)).unwrap_err().to_string();
        assert!(error.contains(expected), "{at}: {error}");
    }
}

#[test]
fn renumbering_keeps_the_order_and_the_undo_hints_in_every_read() {
    // The IDs become 5, 2, 3 and 9, and the third transaction restores the second.
    let mut all = history();
    all[2].1[0].data = all[1].1[0].data.clone();
    all[2].1[0].data_txn = Some(Tid(2));
    all[3].0.tid = Tid(9);
    let mut file = write_all(&all).unwrap();
    // The last bytes of the first transaction's ID, in its header and in its record.
    (file[4 + 7], file[30 + 15]) = (5, 5);
    let error = read_all(&file).unwrap_err();
    assert!(matches!(error, FileError::OutOfOrder { offset: 85, .. }));

    let mut reader = Reader::new(Cursor::new(file)).unwrap();
    reader.renumber();
    for _ in 0..2 {
        for (stored, assigned, hint) in [(5, 5, None), (2, 6, None), (3, 7, Some(6)), (9, 9, None)]
        {
            let transaction = reader.next_transaction().unwrap().unwrap();
            let record = reader.next_record().unwrap().unwrap();
            assert_eq!(
                (reader.stored_tid(), transaction.tid, record.data_txn),
                (Tid(stored), Tid(assigned), hint.map(Tid))
            );
        }
        reader.rewind();
    }
}

#[test]
fn undone_and_unfinished_transactions_are_skipped() {
    let tids = |file: &[u8]| {
        read_all(file)
            .unwrap()
            .iter()
            .map(|(t, _)| t.tid.0)
            .collect::<Vec<_>>()
    };
    assert_eq!(tids(&changed(85 + STATUS, b'u')), [1, 3, 4]);
    let mut file = changed(250 + STATUS, b'c');
    assert_eq!(tids(&file), [1, 2, 3]);
    file.truncate(280);
    file[..4].copy_from_slice(b"FS21");
    let mut reader = Reader::new(Cursor::new(file)).unwrap();
    while reader.next_transaction().unwrap().is_some() {}
    assert_eq!(
        (reader.unfinished(), reader.magic()),
        (Some(250), Magic::Python2)
    );
}

#[test]
fn the_writer_refuses_what_the_format_cannot_hold() {
    let empty = Record {
        oid: Oid(1),
        data: Some(Bytes::new()),
        data_txn: None,
    };
    let long = Transaction {
        tid: Tid(1),
        user: vec![0; 1 << 16].into(),
        ..Transaction::default()
    };
    for all in [
        vec![transaction(1, vec![empty])],
        vec![(long, vec![])],
        vec![transaction(2, vec![]), transaction(2, vec![])],
    ] {
        assert!(matches!(write_all(&all), Err(FileError::Invalid { .. })));
    }
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn any_history_round_trips(
        // Sizes on both sides of the writer's buffer; few objects, so that they repeat.
        transactions in vec(vec((0..40_u64, prop::sample::select(&[0, 1, 900, 70_000][..])), 0..5), 0..12),
    ) {
        let all: Vec<_> = (1..).zip(transactions).map(|(tid, records)| {
            let records = records.into_iter().map(|(oid, size)| {
                let data = (size > 0).then(|| vec![u8::try_from(tid).unwrap(); size].into());
                Record { oid: Oid(oid), data, data_txn: None }
            });
            transaction(tid, records.collect())
        }).collect();
        prop_assert_eq!(read_all(&write_all(&all).unwrap()).unwrap(), all);
    }
}
