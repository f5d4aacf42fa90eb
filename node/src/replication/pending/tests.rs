use super::*;

/// In bytes.
const LARGE_DISK: u64 = 1 << 40;

#[test]
fn committing_frees_capacity() {
    let mut pending = Pending::<()>::default();
    for index in 1..=2 {
        assert!(pending.has_capacity(LARGE_DISK));
        let (reply, _receiver) = oneshot::channel();
        pending.push(Index(index), UNCOMMITTED_BYTES / 2, reply);
    }
    assert!(!pending.has_capacity(LARGE_DISK));
    assert_eq!(pending.through(Index(1)).len(), 1);
    assert!(pending.has_capacity(LARGE_DISK));
    pending.refuse_all(&ReplicationError::RoleLost);
    assert!(pending.through(Index(2)).is_empty());
}

#[test]
fn abandoned_commands_are_limited_on_a_small_disk() {
    let small_disk = 1 << 30;
    let mut pending = Pending::<()>::default();
    let (reply, waits) = oneshot::channel();
    pending.push(Index(1), 40 << 20, reply);
    assert!(
        pending.has_capacity(small_disk),
        "the client is still waiting"
    );
    drop(waits);
    assert!(!pending.has_capacity(small_disk));
    assert!(pending.has_capacity(LARGE_DISK));
    pending.through(Index(1));
    assert!(pending.has_capacity(small_disk));
}

#[tokio::test(start_paused = true)]
async fn forwarded_commands_count_until_they_commit() {
    let small_disk = 1 << 30;
    let mut pending = Pending::<()>::default();
    pending.push_forwarded(Index(1), 40 << 20);
    assert!(pending.has_capacity(small_disk));
    tokio::time::advance(Duration::from_millis(PROPOSAL_TIMEOUT_MS)).await;
    assert!(
        !pending.has_capacity(small_disk),
        "its client has timed out"
    );
    assert!(pending.through(Index(1)).is_empty());
    assert!(pending.has_capacity(small_disk));
}
