//! Tests of resuming an interrupted snapshot, and of the snapshot formats.

use std::ops::Bound;

use proptest::prelude::*;
use standby_core::NewHistory;
use standby_interface::{MachineError, SnapshotSource};
use standby_store::engine::{FjallEngine, Pair};

use super::property::commands;
use super::*;
use crate::state::snapshot::Source;

fn pairs(m: &Machine) -> Vec<Pair> {
    let all = m.engine.range(Bound::Unbounded, Bound::Unbounded);
    all.map(Result::unwrap).collect()
}

fn received(m: &Machine) -> usize {
    let all = m.engine.resync_range(Bound::Unbounded, Bound::Unbounded);
    all.count()
}

fn read_all(mut source: impl SnapshotSource) -> Vec<Bytes> {
    std::iter::from_fn(|| source.next_chunk().unwrap()).collect()
}

/// The chunks that `from` sends in answer to the cursor of `to`.
fn chunks(from: &Machine, to: &Machine, chunk_bytes: usize) -> Vec<Bytes> {
    let mut source = Source::open(&from.state, &to.state.snapshot_cursor()).unwrap();
    source.chunk_bytes = chunk_bytes;
    read_all(source)
}

fn deliver(to: &mut Machine, chunks: &[Bytes]) {
    to.state.begin_restore().unwrap();
    for chunk in chunks {
        to.state.restore_chunk(chunk.clone()).unwrap();
    }
}

/// Delivers nine tenths of a snapshot.
fn interrupt(from: &Machine, to: &mut Machine) {
    let chunks = chunks(from, to, 4_096);
    deliver(to, &chunks[..chunks.len() * 9 / 10]);
    assert!(to.state.suspend_restore().unwrap());
}

/// Completes a resync, and returns the bytes that it sent.
fn resync(from: &Machine, to: &mut Machine) -> usize {
    let chunks = chunks(from, to, 4_096);
    deliver(to, &chunks);
    to.state.finish_restore(from.state.applied()).unwrap();
    assert_eq!(pairs(to), pairs(from));
    chunks.iter().map(Bytes::len).sum()
}

/// The size of the values in [`source`].
const SOURCE_BYTES: usize = 1_000 * 1_000;

/// A state in which every fourth put overwrites the one before it.
fn source() -> Machine {
    let mut m = Machine::new();
    for n in 0..1_000 {
        let key = format!("k{}", n - usize::from(n % 4 == 3));
        m.put(put(&key, &"v".repeat(1_000))).unwrap();
    }
    m
}

fn compact_fully(m: &mut Machine) {
    m.compact(m.revision()).unwrap();
    m.run(command::sweep());
    assert!(!m.state.view().is_sweeping());
}

#[test]
fn resumed_snapshot_sends_only_the_rest_after_writes_and_a_compaction() {
    let mut from = source();
    let mut to = Machine::new();
    interrupt(&from, &mut to);
    from.put(put("k0", "new")).unwrap();
    from.delete(delete("k1", ""));
    compact_fully(&mut from);
    let sent = resync(&from, &mut to);
    assert!(sent < SOURCE_BYTES / 8, "{sent}");
    assert_eq!(to.get("k0").as_deref(), Some("new"));
}

#[test]
fn source_that_has_compacted_less_adds_the_versions_that_the_first_had_deleted() {
    let mut first = source();
    let second = source();
    let mut to = Machine::new();
    compact_fully(&mut first);
    interrupt(&first, &mut to);
    let sent = resync(&second, &mut to);
    assert!(sent < SOURCE_BYTES * 4 / 10, "{sent}");
}

#[test]
fn restarted_receiver_resumes_and_keeps_its_old_state_until_then() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let options = crate::state::engine_options();
        let engine = FjallEngine::open(dir.path(), &options).unwrap();
        Machine::on(Arc::new(engine))
    };
    let from = source();
    let mut to = open();
    to.put(put("old", "content")).unwrap();
    interrupt(&from, &mut to);
    drop(to);
    let mut to = open();
    assert_eq!(to.get("old").as_deref(), Some("content"));
    let sent = resync(&from, &mut to);
    assert!(sent < SOURCE_BYTES / 8, "{sent}");
    drop(to);
    assert_eq!(pairs(&open()), pairs(&from));
}

#[test]
fn snapshot_of_a_new_history_starts_over() {
    let mut from = source();
    let mut to = Machine::new();
    interrupt(&from, &mut to);
    let position = Position::new(Epoch(2), from.state.applied().index.next());
    let epoch = Epoch(2);
    let beyond = 10;
    let opening = Entry::open_history(position, NewHistory { epoch, beyond });
    from.state.apply(&[opening]).unwrap();
    assert!(resync(&from, &mut to) > SOURCE_BYTES);
}

#[test]
fn records_that_differ_from_the_senders_are_detected_and_discarded() {
    let mut to = Machine::new();
    interrupt(&source(), &mut to);
    let mut other = Machine::new();
    other.put(put("k0", "diverged")).unwrap();
    let first = chunks(&other, &to, 4_096).remove(0);
    to.state.begin_restore().unwrap();
    let error = to.state.restore_chunk(first).unwrap_err();
    assert!(error.to_string().contains("differ from the sender's"));
    to.reopen();
    resync(&other, &mut to);
}

#[test]
fn received_records_are_freed_once_the_log_has_passed_them() {
    let from = source();
    let mut to = Machine::new();
    interrupt(&from, &mut to);
    while to.state.applied() < from.state.applied() {
        assert!(received(&to) > 0);
        to.put(put("k", "v")).unwrap();
    }
    assert_eq!(received(&to), 0);
    assert_eq!(to.state.snapshot_cursor(), [8, 2][..]);
}

#[test]
fn undecodable_cursor_is_an_error() {
    let refused = Machine::new().state.snapshot_after(&[0xff]);
    assert!(matches!(refused, Err(MachineError::Undecodable { .. })));
}

/// The only chunk of [`one_put`] in format 1, as version 0.1.0 sends it.
const FORMAT_1: &[u8] = b"\x08\x01\
    \x12\x1d\x0a\x0dk\0\0\0\0\0\0\0\x02\0\0\0\0\x12\x0c\x0a\x01a\x10\x02\x18\x02\x20\x01\x2a\x011\
    \x12\x1c\x0a\x08mapplied\x12\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\
    \x12\x13\x0a\x07mformat\x12\x08\0\0\0\0\0\0\0\x01\
    \x12\x15\x0a\x09mrevision\x12\x08\0\0\0\0\0\0\0\x02";

fn one_put() -> Machine {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    m
}

#[test]
fn receiver_without_a_known_cursor_gets_format_1() {
    for cursor in [&[][..], &[8, 3]] {
        let source = Source::open(&one_put().state, cursor).unwrap();
        assert_eq!(read_all(source), [FORMAT_1]);
    }
}

#[test]
fn format_1_replaces_what_was_received_and_can_be_interrupted() {
    let from = one_put();
    let mut to = Machine::new();
    interrupt(&source(), &mut to);
    deliver(&mut to, &[Bytes::from_static(FORMAT_1)]);
    assert!(to.state.suspend_restore().unwrap());
    assert_eq!(received(&to), 0);
    deliver(&mut to, &[Bytes::from_static(FORMAT_1)]);
    to.state.finish_restore(from.state.applied()).unwrap();
    assert_eq!(pairs(&to), pairs(&from));
}

#[test]
fn format_2_is_stable() {
    let from = one_put();
    let mut to = Machine::new();
    let first = chunks(&from, &to, 1).remove(0);
    deliver(&mut to, &[first]);
    assert!(to.state.suspend_restore().unwrap());
    let cursor = b"\x08\x02\x18\x01\x20\x02\x30\x01";
    assert_eq!(to.state.snapshot_cursor(), cursor[..]);
    let resumed = b"\x08\x02\x1a\x08\x10\x02\x18\x01\x20\x01\x28\x01\x22\x03\x02\x00\x01\
        \x29\x6b\x1b\x5e\xa5\x32\x65\xb2\xca";
    assert_eq!(chunks(&from, &to, 1)[0], resumed[..]);
}

/// One attempt: a source applies more of the log, and the snapshot breaks after some chunks.
#[derive(Clone, Debug)]
struct Attempt {
    source: usize,
    /// The sizes of the groups that it applies first. They decide when it sweeps.
    groups: Vec<usize>,
    delivered_percent: usize,
    restarts: bool,
}

fn attempts() -> impl Strategy<Value = Vec<Attempt>> {
    let groups = prop::collection::vec(1_usize..8, 0..8);
    let attempt = (0_usize..3, groups, 0_usize..=100, any::<bool>()).prop_map(
        |(source, groups, delivered_percent, restarts)| Attempt {
            source,
            groups,
            delivered_percent,
            restarts,
        },
    );
    prop::collection::vec(attempt, 1..8)
}

fn advance(m: &mut Machine, log: &[Command], groups: &[usize]) {
    for count in groups {
        let rest = &log[usize::try_from(m.state.applied().index.0).unwrap()..];
        let group = (0..).zip(rest.iter().take(*count).cloned());
        let entries: Vec<Entry> = group.map(|(n, command)| m.entry(n, command)).collect();
        assert_eq!(m.state.replay(&entries).unwrap(), entries.len());
    }
}

const CASES: u32 = if cfg!(feature = "system-tests") {
    300
} else {
    30
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn resumed_resync_equals_an_unbroken_one(
        log in prop::collection::vec(commands(), 20..80),
        attempts in attempts(),
        (last, overtaken) in (0_usize..3, prop::collection::vec(1_usize..8, 0..4)),
    ) {
        // As in the model test, transactions must not keep the value of a key that they delete.
        let is_valid = |command: &Command| !matches!(command, Command::Txn(txn) if super::property::keeps(txn));
        let log: Vec<Command> = log.into_iter().filter(is_valid).collect();
        let mut sources = [Machine::new(), Machine::new(), Machine::new()];
        let mut to = Machine::new();
        for attempt in attempts {
            let from = &mut sources[attempt.source];
            advance(from, &log, &attempt.groups);
            let chunks = chunks(from, &to, 8);
            deliver(&mut to, &chunks[..chunks.len() * attempt.delivered_percent / 100]);
            if attempt.restarts {
                to.reopen();
            } else {
                prop_assert!(to.state.suspend_restore().unwrap());
            }
        }
        let from = &mut sources[last];
        let position = from.state.applied();
        let mut unbroken = Machine::new();
        deliver(&mut unbroken, &read_all(Source::open(&from.state, &[]).unwrap()));
        unbroken.state.finish_restore(position).unwrap();
        // The source keeps applying while the snapshot is read.
        let source = Source::open(&from.state, &to.state.snapshot_cursor()).unwrap();
        advance(from, &log, &overtaken);
        deliver(&mut to, &read_all(source));
        to.state.finish_restore(position).unwrap();
        prop_assert_eq!(pairs(&to), pairs(&unbroken));
        let all = range("\0", "\0");
        prop_assert_eq!(to.range(&all), unbroken.range(&all));
    }
}
