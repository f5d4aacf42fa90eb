use standby_core::NewHistory;

use super::*;
use crate::catalog::tests::at;

fn batch() -> Batch {
    Batch::new(Cursor {
        history: Epoch(3),
        position: at(4),
    })
}

fn command(index: u64) -> Entry {
    Entry::data(at(index), "command".into())
}

#[test]
fn an_object_holds_its_entries_and_is_dated_by_their_clock() {
    let mut batch = batch();
    let entries = [Entry::clock(at(5), 700), command(6)];
    batch.push(&entries, 1_000).unwrap();
    let (id, bytes) = batch.take().unwrap();
    assert_eq!((id.first, id.last, id.until_ms), (Index(5), at(6), 700));
    assert_eq!(
        payload::decode_log("a", id, bytes.into()),
        Ok((at(4), entries.to_vec()))
    );
    assert_eq!((batch.take(), batch.start().position), (None, at(6)));
}

#[test]
fn a_heartbeat_dates_the_archive_only_once_its_entries_are_taken() {
    let mut batch = batch();
    batch.heartbeat(Index(5), 800, 1_000);
    batch.heartbeat(Index(6), 900, 1_000);
    assert_eq!(batch.tip(), None);
    batch.push(&[command(5)], 1_000).unwrap();
    assert_eq!(batch.tip(), None);
    assert_eq!(batch.take().unwrap().0.until_ms, 800);
    batch.heartbeat(Index(5), 950, 1_000);
    assert_eq!(
        batch.tip(),
        Some(Tip {
            index: Index(5),
            unix_ms: 950
        })
    );
}

#[test]
fn a_batch_ends_before_a_new_history_or_a_gap() {
    let open = |index, epoch| Entry::open_history(at(index), NewHistory { epoch, beyond: 0 });
    let mut batch = batch();
    let entries = [open(5, Epoch(3)), open(6, Epoch(8)), command(7)];
    assert_eq!(
        batch.push(&entries, 1_000),
        Err(Break::NewHistory(Epoch(8)))
    );
    assert_eq!(
        batch.push(&[command(7)], 1_000),
        Err(Break::OutOfOrder(at(7)))
    );
    assert_eq!(batch.last(), at(5));
}

#[test]
fn a_time_from_the_future_does_not_date_later_objects() {
    for now_ms in [1_000, 99_000] {
        let mut batch = batch();
        batch.heartbeat(Index(4), now_ms, now_ms);
        batch.push(&[Entry::clock(at(5), 99_000)], now_ms).unwrap();
        assert_eq!(batch.take().unwrap().0.until_ms, now_ms);
        batch.heartbeat(Index(5), 1_200, 1_200);
        assert_eq!(batch.tip().unwrap().unix_ms, 1_200);
    }
}
