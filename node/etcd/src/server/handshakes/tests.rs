use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use futures::poll;
use tokio::time::{Instant, sleep};

use super::*;

#[tokio::test(start_paused = true)]
async fn distant_clients_do_not_wait_for_each_other() {
    let handshakes = Handshakes::default();
    let round_trip = Duration::from_secs(1);
    let start = Instant::now();
    join_all((0..1_500).map(|_| handshakes.run(async { sleep(round_trip).await }))).await;
    assert_eq!(start.elapsed(), round_trip);
}

#[tokio::test]
async fn a_crowd_computes_only_a_few_handshakes_between_other_work() {
    let handshakes = Handshakes::default();
    let computed = Cell::new(0);
    let begin = |_| Box::pin(handshakes.run(async { computed.set(computed.get() + 1) }));
    let mut crowd: Vec<_> = (0..HANDSHAKES_MAX + 10).map(begin).collect();
    for _ in 0..2 {
        for handshake in &mut crowd {
            let _ = poll!(handshake);
        }
    }
    assert_eq!(computed.get(), HANDSHAKES_MAX);
}
