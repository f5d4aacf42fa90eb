use std::future::pending;

use futures::future::join_all;
use futures::poll;
use tokio::time::Instant;

use super::*;

async fn take_all(handshakes: &Handshakes) -> Vec<Turn> {
    join_all((0..HANDSHAKES_MAX).map(|_| handshakes.turn())).await
}

#[tokio::test]
async fn a_free_turn_goes_to_the_newest_client_that_still_waits() {
    let handshakes = Handshakes::default();
    let mut turns = take_all(&handshakes).await;
    let mut waiters = [(); 3].map(|()| Box::pin(handshakes.turn()));
    for waiter in &mut waiters {
        assert!(poll!(waiter).is_pending());
    }
    let [mut oldest, newer, gone] = waiters;
    drop(gone);
    turns.pop();
    assert!(poll!(&mut oldest).is_pending());
    drop(newer.await);
    drop((oldest.await, turns));
    assert_eq!(handshakes.0.lock().taken, 0);
}

#[tokio::test]
async fn clients_that_have_given_up_do_not_stay_queued() {
    let handshakes = Handshakes::default();
    let _turns = take_all(&handshakes).await;
    for _ in 0..3 {
        assert!(poll!(Box::pin(handshakes.turn())).is_pending());
    }
    assert_eq!(handshakes.0.lock().waiting.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn stalled_handshakes_lose_their_turns() {
    let handshakes = Handshakes::default();
    for turn in take_all(&handshakes).await {
        tokio::spawn(turn.run(pending::<()>()));
    }
    let start = Instant::now();
    drop(handshakes.turn().await);
    assert_eq!(start.elapsed(), Duration::from_millis(HANDSHAKE_TURN_MS));
}
