use parking_lot::Mutex;
use tokio::task::{JoinSet, yield_now};

use super::*;

const PER_PASS: usize = 8;

fn start_renewing(turns: &Arc<Turns>) {
    let turns = Arc::clone(turns);
    tokio::spawn(async move { turns.renew().await });
}

#[tokio::test(start_paused = true)]
async fn other_tasks_overtake_a_long_queue_and_every_waiter_gets_its_turn() {
    let turns = Arc::new(Turns::new(PER_PASS));
    start_renewing(&turns);
    let served = Arc::new(Mutex::new(Vec::new()));
    let mut waiters = JoinSet::new();
    for number in 0..1_000 {
        let (turns, served) = (Arc::clone(&turns), Arc::clone(&served));
        waiters.spawn(async move {
            turns.take().await;
            served.lock().push(number);
        });
    }
    let served_so_far = Arc::clone(&served);
    let other_task = tokio::spawn(async move {
        yield_now().await;
        served_so_far.lock().len()
    });
    assert!(other_task.await.unwrap() <= 3 * PER_PASS);
    timeout(CONGESTED_AFTER, waiters.join_all()).await.unwrap();
    assert_eq!(*served.lock(), (0..1_000).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn waiters_that_give_up_do_not_block_the_queue() {
    let turns = Arc::new(Turns::new(PER_PASS));
    for number in 0..3 * PER_PASS {
        assert_eq!(turns.is_congested().await, number >= PER_PASS);
    }
    start_renewing(&turns);
    for _ in 0..3 * PER_PASS {
        assert!(!turns.is_congested().await);
    }
}
