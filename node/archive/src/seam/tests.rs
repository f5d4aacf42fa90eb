use super::*;
use crate::catalog::tests::{at, base, log};

/// The entries `first` to `last` of a log that has a clock entry at each even index. The copies agree
/// up to index 11.
fn object(copy: u64, first: u64, last: u64) -> Log {
    let time = |index| {
        if index > 11 {
            100 * index + copy
        } else {
            100 * index
        }
    };
    let entry = |index| match index % 2 {
        0 => Entry::clock(at(index), time(index)),
        _ => Entry {
            kind: standby_core::EntryKind::Data,
            ..Entry::clock(at(index), time(index))
        },
    };
    let clock = (first - 1) / 2 * 2;
    let follows = Stamp {
        after: at(clock - 1),
        unix_ms: Some(time(clock)),
    };
    Log {
        id: log(first, last),
        previous: at(first - 1),
        entries: (first..=last).map(entry).collect(),
        link: Some(Link {
            writer: format!("run-{copy}"),
            follows: Some(follows),
        }),
    }
}

fn unlinked(log: Log) -> Log {
    Log { link: None, ..log }
}

/// The number of entries that `logs` add to a base backup of the first copy at `index`.
fn join(index: u64, logs: impl IntoIterator<Item = Log>) -> Result<usize> {
    let mut base = base(0, index);
    base.manifest.stamp = object(1, index + 1, index + 1).link.unwrap().follows;
    let mut seam = Seam::new(&base, at(index));
    logs.into_iter().map(|log| Ok(seam.join(log)?.len())).sum()
}

#[test]
fn objects_of_one_log_join_wherever_they_end_and_with_or_without_links() {
    let logs = [
        object(1, 9, 12),
        object(1, 13, 13),
        unlinked(object(1, 14, 15)),
        object(1, 15, 18),
        unlinked(object(1, 19, 19)),
        object(1, 20, 21),
    ];
    assert_eq!(join(10, logs), Ok(11));
}

#[test]
fn objects_of_two_copies_do_not_join() {
    for (index, logs) in [
        (11, vec![object(1, 12, 13), object(2, 14, 15)]),
        (11, vec![unlinked(object(1, 12, 13)), object(2, 14, 15)]),
        (
            11,
            vec![object(1, 12, 12), object(1, 13, 13), object(2, 14, 15)],
        ),
        (
            11,
            vec![unlinked(object(1, 12, 13)), unlinked(object(2, 12, 15))],
        ),
        (13, vec![object(2, 14, 15)]),
        (13, vec![unlinked(object(2, 12, 15))]),
    ] {
        let error = join(index, logs).unwrap_err();
        assert_eq!(error.reason, ARCHIVE_CONFLICT, "{error}");
    }
    let named = join(13, [object(2, 14, 15)]).unwrap_err();
    assert!(named.message.contains("archiver run-2"), "{named}");
}
