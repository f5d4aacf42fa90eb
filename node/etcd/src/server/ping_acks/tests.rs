use std::future::poll_fn;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;

fn ping_ack(payload: u8) -> Vec<u8> {
    let mut frame = PING_ACK_HEADER.to_vec();
    frame.extend([payload; 8]);
    frame
}

/// A DATA frame.
fn data(bytes: usize) -> Vec<u8> {
    let length = u32::try_from(bytes).expect("short").to_be_bytes();
    let mut frame = length[1..].to_vec();
    frame.extend([0, 0, 0, 0, 0, 1]);
    frame.extend(std::iter::repeat_n(b'x', bytes));
    frame
}

async fn wait_min_delay() {
    tokio::time::advance(Duration::from_millis(PING_ACK_MIN_DELAY_MS)).await;
}

fn pair(capacity: usize) -> (DelayedPingAcks<DuplexStream>, DuplexStream) {
    let (server, client) = duplex(capacity);
    (DelayedPingAcks::new(server), client)
}

/// Returns the bytes received so far.
async fn received(client: &mut DuplexStream) -> Vec<u8> {
    let mut bytes = vec![0; 64 << 10];
    let read = tokio::time::timeout(Duration::ZERO, client.read(&mut bytes)).await;
    bytes.truncate(read.map_or(0, |read| read.expect("read from pipe")));
    bytes
}

#[tokio::test(start_paused = true)]
async fn ack_precedes_the_first_write_after_the_minimum_delay() {
    let (mut server, mut client) = pair(1_024);
    server
        .write_all(&ping_ack(1))
        .await
        .expect("write succeeds");
    server.flush().await.expect("write succeeds");
    assert_eq!(received(&mut client).await, b"");
    server.write_all(&data(8)).await.expect("write succeeds");
    assert_eq!(received(&mut client).await, data(8));
    wait_min_delay().await;
    server.flush().await.expect("write succeeds");
    assert_eq!(received(&mut client).await, b"");
    server.write_all(&data(9)).await.expect("write succeeds");
    assert_eq!(received(&mut client).await, [ping_ack(1), data(9)].concat());
}

#[tokio::test(start_paused = true)]
async fn ack_is_sent_early_under_heavy_traffic() {
    let (mut server, mut client) = pair(64 << 10);
    server
        .write_all(&ping_ack(1))
        .await
        .expect("write succeeds");
    let large = data(PING_ACK_FLUSH_BYTES);
    server.write_all(&large).await.expect("write succeeds");
    assert_eq!(received(&mut client).await, large);
    server.write_all(&data(8)).await.expect("write succeeds");
    assert_eq!(received(&mut client).await, [ping_ack(1), data(8)].concat());
}

#[tokio::test(start_paused = true)]
async fn ack_is_never_inserted_inside_a_frame() {
    let (mut server, mut client) = pair(1_024);
    server
        .write_all(&ping_ack(1))
        .await
        .expect("write succeeds");
    wait_min_delay().await;
    let frame = data(20);
    let (first, second) = frame.split_at(12);
    // The ACK was held before the frame started, so it is sent first.
    server.write_all(first).await.expect("write succeeds");
    assert_eq!(
        received(&mut client).await,
        [&ping_ack(1)[..], first].concat()
    );
    server.write_all(second).await.expect("write succeeds");
    server
        .write_all(&ping_ack(2))
        .await
        .expect("write succeeds");
    server.write_all(first).await.expect("write succeeds");
    tokio::time::advance(Duration::from_millis(PING_ACK_MAX_DELAY_MS)).await;
    server.flush().await.expect("flush succeeds");
    assert_eq!(received(&mut client).await, [second, first].concat());
    server.write_all(second).await.expect("write succeeds");
    server.flush().await.expect("write succeeds");
    assert_eq!(received(&mut client).await, [second, &ping_ack(2)].concat());
}

/// Flushes on every wake-up, as a connection does, and returns after `wakes` of them.
async fn flush_when_woken(server: &mut DelayedPingAcks<DuplexStream>, wakes: usize) {
    let mut flushes = 0;
    poll_fn(|context| {
        flushes += 1;
        let done = Pin::new(&mut *server).poll_flush(context);
        assert!(matches!(done, Poll::Ready(Ok(()))));
        if flushes > wakes {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn ack_is_sent_alone_after_the_maximum_delay() {
    let (mut server, mut client) = pair(1_024);
    for payload in 1..=3 {
        server
            .write_all(&ping_ack(payload))
            .await
            .expect("write succeeds");
        let start = Instant::now();
        flush_when_woken(&mut server, 1).await;
        assert_eq!(
            start.elapsed().as_millis(),
            u128::from(PING_ACK_MAX_DELAY_MS)
        );
        assert_eq!(received(&mut client).await, ping_ack(payload));
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_timer_does_not_shorten_the_next_delay() {
    let (mut server, mut client) = pair(1_024);
    server
        .write_all(&ping_ack(1))
        .await
        .expect("write succeeds");
    flush_when_woken(&mut server, 0).await;
    wait_min_delay().await;
    server.write_all(&data(8)).await.expect("write succeeds");
    assert_eq!(received(&mut client).await, [ping_ack(1), data(8)].concat());
    server
        .write_all(&ping_ack(2))
        .await
        .expect("write succeeds");
    let start = Instant::now();
    // One wake-up for the first ACK's timer, and one for the second's.
    flush_when_woken(&mut server, 2).await;
    assert_eq!(
        start.elapsed().as_millis(),
        u128::from(PING_ACK_MAX_DELAY_MS)
    );
    assert_eq!(received(&mut client).await, ping_ack(2));
}

#[tokio::test(start_paused = true)]
async fn other_writes_are_not_delayed() {
    let (mut server, mut client) = pair(1_024);
    let ping = [&[0, 0, 8, 6, 0, 0, 0, 0, 0][..], &[7; 8]].concat();
    let two = [ping_ack(1), ping_ack(2)].concat();
    for frame in [&ping[..], &two[..], &b"HTTP/1.1 200 OK"[..]] {
        server.write_all(frame).await.expect("write succeeds");
        assert_eq!(received(&mut client).await, frame);
    }
}

#[tokio::test(start_paused = true)]
async fn acks_stay_in_order() {
    let (mut server, mut client) = pair(1_024);
    server
        .write_all(&ping_ack(1))
        .await
        .expect("write succeeds");
    server
        .write_all(&ping_ack(2))
        .await
        .expect("write succeeds");
    assert_eq!(
        received(&mut client).await,
        [ping_ack(1), ping_ack(2)].concat()
    );
}

#[tokio::test(start_paused = true)]
async fn ack_is_sent_before_shutdown() {
    let (mut server, mut client) = pair(1_024);
    server
        .write_all(&ping_ack(1))
        .await
        .expect("write succeeds");
    server.shutdown().await.expect("shutdown succeeds");
    let mut all = Vec::new();
    client.read_to_end(&mut all).await.expect("read to end");
    assert_eq!(all, ping_ack(1));
}

#[tokio::test(start_paused = true)]
async fn partial_writes_preserve_the_byte_stream() {
    for capacity in 1..40 {
        let (mut server, mut client) = pair(capacity);
        let expected = [ping_ack(1), data(50), data(3)].concat();
        let sent = async {
            server
                .write_all(&ping_ack(1))
                .await
                .expect("write succeeds");
            wait_min_delay().await;
            let frames = &expected[PING_ACK_BYTES..];
            server.write_all(frames).await.expect("write succeeds");
            server.shutdown().await.expect("shutdown succeeds");
        };
        let read = async {
            let mut all = Vec::new();
            client.read_to_end(&mut all).await.expect("read to end");
            all
        };
        let ((), all) = tokio::join!(sent, read);
        assert_eq!(all, expected, "with a pipe of {capacity} bytes");
    }
}
