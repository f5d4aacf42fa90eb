use super::*;
use standby_store::log::{Log, LogOptions};

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

fn entry(epoch: u64, index: u64) -> Entry {
    Entry::data(at(epoch, index), Bytes::from_static(b"x"))
}

fn tail(dir: &std::path::Path) -> Tail {
    let options = LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::default()
    };
    let (_writer, reader, _) = Log::open(dir, options).expect("open a new log");
    Tail::new(reader, None)
}

async fn sent(tail: &Tail, after: Position, epoch: u64, through: u64) -> Option<Index> {
    tail.frames(after, Epoch(epoch), Index(through), 1 << 20)
        .await
        .expect("no disk read is needed")
        .map(|frames| frames.last.index)
}

#[tokio::test]
async fn entries_can_be_sent_before_the_log_has_them() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let tail = tail(dir.path());
    tail.push(&[entry(1, 1), entry(1, 2), entry(1, 3)]);
    assert_eq!(sent(&tail, at(1, 1), 1, 9).await, Some(Index(3)));
    assert_eq!(sent(&tail, Position::START, 1, 2).await, Some(Index(2)));
    tail.truncate_after(Index(1));
    assert_eq!(sent(&tail, at(1, 1), 1, 9).await, None);
}

#[tokio::test]
async fn replacement_entries_are_not_sent_after_a_truncated_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let tail = tail(dir.path());
    tail.push(&[entry(1, 1), entry(1, 2), entry(1, 3)]);
    tail.truncate_after(Index(1));
    tail.push(&[entry(2, 2), entry(2, 3), entry(2, 4)]);
    assert_eq!(sent(&tail, at(1, 3), 1, 9).await, None);
    assert_eq!(sent(&tail, at(1, 2), 2, 9).await, None);
    assert_eq!(sent(&tail, at(2, 2), 2, 9).await, Some(Index(4)));
}

#[tokio::test]
async fn stream_excludes_entries_of_later_epochs() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let tail = tail(dir.path());
    tail.push(&[entry(1, 1), entry(1, 2), entry(2, 3)]);
    assert_eq!(sent(&tail, at(1, 1), 1, 9).await, Some(Index(2)));
    assert_eq!(sent(&tail, at(1, 2), 1, 9).await, None);
}
