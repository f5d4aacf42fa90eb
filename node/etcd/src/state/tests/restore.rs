//! Tests of reopening the state and restoring it from a snapshot.

use super::*;
use standby_interface::MachineError;

/// Twenty puts, a lease, and a compaction whose deletions are pending.
fn populated() -> Machine {
    let mut m = Machine::new();
    m.grant(7).unwrap();
    for n in 0..20 {
        let key = format!("k{}", n % 5);
        m.put(PutRequest {
            lease: 7 * (n % 2),
            ..put(&key, &n.to_string())
        })
        .unwrap();
    }
    m.delete(delete("k0", ""));
    m.compact(15).unwrap();
    m
}

fn contents(
    m: &Machine,
) -> (
    RangeResponse,
    Vec<RangeResponse>,
    i64,
    Option<super::super::LeaseInfo>,
) {
    let view = m.state.view();
    let all = range("\0", "\0");
    let past = (15..=view.current_revision())
        .map(|revision| {
            m.range(&RangeRequest {
                revision,
                ..all.clone()
            })
            .unwrap()
        })
        .collect();
    (
        m.range(&all).unwrap(),
        past,
        view.compacted_revision(),
        view.lease(7),
    )
}

#[test]
fn reopened_state_is_the_same() {
    let mut m = populated();
    let before = contents(&m);
    let applied = m.state.applied();
    m.reopen();
    assert_eq!(m.state.applied(), applied);
    assert_eq!(contents(&m), before);
    assert!(
        m.state.view().is_sweeping(),
        "the deletions are still pending"
    );
    m.run(command::sweep());
    assert_eq!(contents(&m), before);
    m.reopen();
    assert!(!m.state.view().is_sweeping());
    assert_eq!(contents(&m), before);
}

#[test]
fn compaction_frees_space() {
    let mut m = populated();
    let before = m.engine.disk_bytes();
    m.run(command::sweep());
    assert!(m.engine.disk_bytes() < before);
}

pub(super) fn chunks(m: &Machine) -> (Position, Vec<Bytes>) {
    let mut source = m.state.snapshot().unwrap();
    let mut chunks = Vec::new();
    while let Some(chunk) = source.next_chunk().unwrap() {
        chunks.push(chunk);
    }
    (source.position(), chunks)
}

#[test]
fn restored_snapshot_matches_the_source() {
    let mut from = populated();
    from.put(put("big", &"x".repeat(600 * 1024))).unwrap();
    let (position, chunks) = chunks(&from);
    assert!(chunks.len() > 1, "the snapshot has several chunks");
    let mut to = Machine::new();
    to.put(put("old", "content")).unwrap();
    to.state.begin_restore().unwrap();
    for chunk in chunks {
        to.state.restore_chunk(chunk).unwrap();
    }
    to.state.finish_restore(position).unwrap();
    assert_eq!(to.state.applied(), from.state.applied());
    assert_eq!(contents(&to), contents(&from));
    to.reopen();
    assert_eq!(contents(&to), contents(&from));
    let response = to.put(put("next", "1")).unwrap();
    assert_eq!(response, from.put(put("next", "1")).unwrap());
}

#[test]
fn snapshot_is_unaffected_by_later_writes() {
    let mut from = populated();
    let before = contents(&from);
    let mut source = from.state.snapshot().unwrap();
    from.put(put("later", "1")).unwrap();
    let mut to = Machine::new();
    to.state.begin_restore().unwrap();
    while let Some(chunk) = source.next_chunk().unwrap() {
        to.state.restore_chunk(chunk).unwrap();
    }
    to.state.finish_restore(source.position()).unwrap();
    assert_eq!(contents(&to), before);
}

#[test]
fn restart_during_a_restore_finds_the_old_state() {
    let (_, chunks) = chunks(&populated());
    let mut m = Machine::new();
    m.put(put("old", "content")).unwrap();
    let before = contents(&m);
    let applied = m.state.applied();
    m.state.begin_restore().unwrap();
    for chunk in chunks {
        m.state.restore_chunk(chunk).unwrap();
        assert_eq!(m.state.applied(), applied);
        assert_eq!(m.get("old").as_deref(), Some("content"));
    }
    m.reopen();
    assert_eq!(m.state.applied(), applied);
    assert_eq!(contents(&m), before);
    m.put(put("a", "1")).unwrap();
    assert_eq!(m.revision(), 3);
}

#[test]
fn empty_state_is_unreadable_during_a_restore() {
    let mut m = Machine::new();
    m.state.begin_restore().unwrap();
    assert_eq!(m.range(&range("a", "")), Err(EtcdError::NotApplied));
    assert!(m.state.suspend_restore().unwrap());
    m.put(put("a", "1")).unwrap();
    assert_eq!(m.get("a").as_deref(), Some("1"));
}

#[test]
fn newer_format_is_rejected_with_its_version() {
    let m = Machine::new();
    let mut batch = standby_store::engine::Batch::default();
    batch.put(
        &b"mformat"[..],
        Bytes::copy_from_slice(&9_i64.to_be_bytes()),
    );
    m.engine.write(batch).unwrap();
    let Err(error @ MachineError::Newer { .. }) = EtcdState::open(m.engine) else {
        panic!("a newer format must not open");
    };
    let message = error.to_string();
    assert!(message.contains("has format 9"), "{message}");
}
