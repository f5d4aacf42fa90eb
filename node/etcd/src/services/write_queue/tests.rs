use futures::FutureExt as _;

use super::*;

const MIB: u64 = 1 << 20;

#[tokio::test(start_paused = true)]
async fn large_writes_wait_only_for_their_own_tenant() {
    let queue = WriteQueue::new(None);
    let write = |user, bytes| queue.take_turn(user, 0, bytes, || None);
    let first = write("noisy", 16 * MIB).await.unwrap();
    assert!(write("noisy", MIB).await.is_none(), "it times out");
    let mut waiting = Box::pin(write("noisy", 400 * MIB));
    assert!((&mut waiting).now_or_never().is_none());
    let at_once = |user, bytes| write(user, bytes).now_or_never().unwrap().is_some();
    assert!(at_once("noisy", 600) && at_once("quiet", MIB));
    assert!(!at_once("noisy", 100 * MIB), "the backlog is bounded");
    drop(first);
    assert!(waiting.await.is_some());
    assert_eq!(queue.backlog.available_permits(), BACKLOG_BYTES);
}

#[tokio::test(start_paused = true)]
async fn only_tenants_with_a_write_or_a_pause_are_remembered() {
    let queue = WriteQueue::new(None);
    let write = |user, pause| queue.take_turn(user, 0, MIB, move || pause);
    let _in_flight = write("writing", None).await.unwrap();
    for (user, pause) in [("paused", Some(WAIT)), ("done", None), ("new", None)] {
        assert!(write(user, pause).await.is_some());
    }
    let mut users: Vec<_> = queue
        .lanes
        .lock()
        .keys()
        .map(|name| name.0.clone())
        .collect();
    users.sort();
    assert_eq!(users, ["new", "paused", "writing"]);
}
