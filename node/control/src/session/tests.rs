use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

use super::*;

fn pair(bytes: usize) -> (OperatorSession<DuplexStream>, NodeSession<DuplexStream>) {
    let (operator, node) = duplex(bytes);
    (Session::new(operator), Session::new(node))
}

fn order(sequence: u64) -> v1::Order {
    let order = Some(v1::order::Order::Ping(v1::Ping {}));
    v1::Order { sequence, order }
}

fn report(answers: u64, bytes: usize) -> v1::Report {
    v1::Report {
        answers,
        doubt: "x".repeat(bytes),
        ..v1::Report::default()
    }
}

#[tokio::test]
async fn messages_arrive_in_order() {
    let (mut operator, mut node) = pair(8);
    for sequence in 1..=3 {
        operator
            .send(&order(sequence))
            .expect("the send buffer has space");
    }
    let flushing = async {
        // Only flushes; no message arrives.
        operator.recv().await
    };
    let received = async {
        for sequence in 1..=3 {
            let received = node.recv().await.expect("the session is open");
            assert_eq!(received, Some(order(sequence)));
        }
    };
    tokio::select! {
        result = flushing => panic!("{result:?}"),
        () = received => {}
    }
    drop(node);
    assert!(matches!(operator.recv().await, Ok(None)));
}

#[tokio::test]
async fn receiving_continues_while_sending_is_blocked() {
    let (mut operator, mut node) = pair(16);
    // More than the connection buffers, in both directions.
    node.send(&report(1, 4_000))
        .expect("the send buffer has space");
    operator.send(&order(1)).expect("the send buffer has space");
    let serving = async {
        let command = node.recv().await.expect("the session is open");
        assert_eq!(command, Some(order(1)));
        // Keeps flushing.
        node.recv().await
    };
    tokio::select! {
        received = operator.recv() => {
            assert_eq!(received.expect("the session is open"), Some(report(1, 4_000)));
        }
        result = serving => panic!("{result:?}"),
    }
}

#[test]
fn send_buffer_is_bounded_but_accepts_any_single_message() {
    let (mut operator, mut node) = pair(16);
    node.send(&report(1, UNSENT_BYTES_MAX * 2))
        .expect("a single message is always accepted");
    let refused = node
        .send(&report(2, 1))
        .expect_err("the send buffer is full");
    assert!(matches!(refused, SessionError::Full(buffered) if buffered > UNSENT_BYTES_MAX));
    let mut sequence = 0;
    let full = loop {
        sequence += 1;
        if let Err(error) = operator.send(&order(sequence)) {
            break error;
        }
    };
    assert!(matches!(full, SessionError::Full(buffered) if buffered <= UNSENT_BYTES_MAX));
}

#[tokio::test]
async fn oversized_message_is_neither_sent_nor_received() {
    let (_operator, mut node) = pair(16);
    let long = node.send(&report(1, MESSAGE_BYTES_MAX));
    assert!(matches!(long, Err(SessionError::Io(_))), "{long:?}");
    let (io, mut other) = duplex(16);
    let mut operator: OperatorSession<_> = Session::new(io);
    let length = u32::try_from(MESSAGE_BYTES_MAX + 1).expect("the length fits a u32");
    other.write_u32(length).await.expect("the write succeeds");
    let error = operator.recv().await.expect_err("the frame is too long");
    assert!(error.to_string().contains("frame size too big"), "{error}");
}

#[tokio::test]
async fn undecodable_frame_ends_the_session() {
    let (io, mut other) = duplex(64);
    let mut operator: OperatorSession<_> = Session::new(io);
    other
        .write_all(&[0, 0, 0, 2, 0xff, 0xff])
        .await
        .expect("the write succeeds");
    let error = operator
        .recv()
        .await
        .expect_err("the frame is not a message");
    assert!(matches!(error, SessionError::Decode(_)), "{error}");
}
