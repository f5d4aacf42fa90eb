use std::time::Duration;

use standby_interface::limits::MEMORY_MIN_BYTES;
use tokio::io::{AsyncReadExt as _, repeat};

use super::*;
use crate::call::{Call, CallKind};
use crate::memory::Memory;

const BUFFER_BYTES: usize = 4_096;

/// The size of the connection's next read, and how long that waits.
async fn next_read(connection: &Arc<Connection>) -> (usize, Duration) {
    let start = Instant::now();
    let mut socket = Throttled::new(repeat(0), connection);
    let count = socket.read(&mut [0; BUFFER_BYTES]).await.unwrap();
    (count, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_congestion_delays_only_the_holders_of_calls_and_only_for_a_while() {
    let memory = Memory::new(Some(MEMORY_MIN_BYTES));
    let [holder, other] = [(); 2].map(|()| Connection::of_client(&memory));
    let mut calls = Vec::new();
    while !memory.is_congested() {
        let call = Call::new(&holder, CallKind::Passing);
        assert!(call.admit());
        calls.push(call);
    }
    assert_eq!(
        next_read(&other).await,
        (CONGESTION_READ_BYTES, Duration::ZERO)
    );
    assert_eq!(next_read(&holder).await, (BUFFER_BYTES, CONGESTION_WAIT));
    let (read, ()) = tokio::join!(biased; next_read(&holder), async { calls.clear() });
    assert_eq!(read, (BUFFER_BYTES, CONGESTION_POLL));
    drop((holder, other));
    assert_eq!(memory.client_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn lasting_streams_delay_no_call_even_if_they_fill_the_pool() {
    let memory = Memory::new(Some(MEMORY_MIN_BYTES));
    let holder = Connection::of_client(&memory);
    let streams = std::iter::repeat_with(|| Call::new(&holder, CallKind::Lasting));
    let streams: Vec<_> = streams.take_while(Call::admit).collect();
    assert!(streams.len() > 5_000);
    assert_eq!(next_read(&holder).await, (BUFFER_BYTES, Duration::ZERO));
    assert!(Call::new(&holder, CallKind::Passing).admit());
}
