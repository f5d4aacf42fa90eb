use standby_core::{Epoch, NodeId};
use standby_interface::Role;
use tokio::time::{Instant, advance};
use tonic::Code;

use super::*;

fn role(primary_alive: bool) -> RoleInfo {
    RoleInfo {
        role: Role::Follower,
        epoch: Epoch(1),
        primary: Some(NodeId::new("one", "0123456789abcdef")),
        primary_alive,
    }
}

async fn settle() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn hasleader_stream_closes_exactly_at_the_no_leader_timeout() {
    let (sender, receiver) = watch::channel(role(true));
    let closed = tokio::spawn(close_status(receiver, true));
    let almost = Duration::from_millis(NO_LEADER_TIMEOUT_MS - 1);
    // A primary that returns in time resets the timeout.
    for _ in 0..2 {
        sender.send_replace(role(false));
        settle().await;
        advance(almost).await;
        settle().await;
        assert!(!closed.is_finished());
        sender.send_replace(role(true));
        settle().await;
    }
    let start = Instant::now();
    sender.send_replace(role(false));
    let status = closed.await.unwrap();
    assert_eq!(start.elapsed(), Duration::from_millis(NO_LEADER_TIMEOUT_MS));
    assert_eq!(status.message(), "etcdserver: no leader");
    assert_eq!(status.code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn stream_without_hasleader_stays_open_without_a_primary() {
    let (_sender, receiver) = watch::channel(role(false));
    let end = tokio::spawn(close_status(receiver, false));
    advance(Duration::from_hours(1)).await;
    settle().await;
    assert!(!end.is_finished());
}
