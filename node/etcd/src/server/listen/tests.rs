use super::*;

#[tokio::test(start_paused = true)]
async fn connection_beyond_the_held_ones_is_closed_after_a_pause() {
    let memory = Memory::new(Some(128 << 20));
    memory.record_sample(100 << 20);
    let server = ClientServer::new(CloseSignals::default(), memory, None);
    let time_held = async || {
        let (stream, _client) = tokio::io::duplex(1);
        let (slot, start) = (server.slots.acquire(None).await, Instant::now());
        let held = Arc::clone(&server.held).acquire_owned().await;
        server.clone().hold(Box::new(stream), slot, held).await;
        start.elapsed().as_secs()
    };
    assert_eq!(time_held().await, HOLD.as_secs());
    let others = server.held.acquire_many(HELD_MAX.try_into().unwrap());
    let _others = others.await.unwrap();
    assert_eq!(time_held().await, 1);
}
