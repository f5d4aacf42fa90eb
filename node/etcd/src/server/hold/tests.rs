use standby_interface::{ConnectionLimits, ConnectionSlots};
use tokio::io::AsyncWriteExt as _;

use super::*;

async fn short_of_memory() -> (Memory, Slot) {
    let memory = Memory::new(Some(128 << 20));
    memory.record_sample(100 << 20);
    let slots = ConnectionSlots::new(ConnectionLimits {
        max: 1,
        files_each: 1,
        memory_limit: None,
    });
    (memory, slots.acquire(None).await)
}

#[tokio::test(start_paused = true)]
async fn a_held_connection_counts_until_its_time_is_up() {
    let (memory, slot) = short_of_memory().await;
    let (stream, _client) = tokio::io::duplex(1);
    let start = Instant::now();
    let mut held = Box::pin(unanswered(memory.clone(), Box::new(stream), slot));
    assert!(futures::poll!(&mut held).is_pending());
    assert!(memory.used_bytes() > 100 << 20);
    held.await;
    assert_eq!(start.elapsed().as_secs(), HOLD.as_secs());
    assert_eq!(memory.used_bytes(), 100 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_call_after_the_trial_closes_the_connection() {
    let (memory, slot) = short_of_memory().await;
    let (stream, mut client) = tokio::io::duplex(256);
    let mut held = Box::pin(after_trial(&memory, Box::new(stream), slot));
    client.write_all(&[0; AFTER_TRIAL_BYTES]).await.unwrap();
    assert!(timeout(HOLD_MIN / 2, &mut held).await.is_err());
    client.write_all(&[0]).await.unwrap();
    assert_eq!(timeout(HOLD_POLL / 2, held).await, Ok(true));
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_hold_after_a_trial_grows_with_the_crowd() {
    for (others, seconds) in [(0, 20), (50, 100), (2_000, 4_000)] {
        let (memory, slot) = short_of_memory().await;
        let _others = vec![memory.count_held(); others];
        let (stream, _client) = tokio::io::duplex(1);
        let start = Instant::now();
        assert!(!after_trial(&memory, Box::new(stream), slot).await);
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}
