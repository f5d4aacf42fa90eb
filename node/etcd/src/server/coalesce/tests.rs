use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

use super::*;
use crate::limits::FRAMES_DEFAULT_BYTES;

const FRAME: usize = FULL_FRAME_BYTES + 9;

#[tokio::test]
async fn a_full_frame_waits_for_the_second_flush_and_a_short_one_does_not() {
    let mut writer = Coalescing::new(Vec::new(), Memory::default());
    writer.write_all(&vec![1; FRAME]).await.unwrap();
    writer.flush().await.unwrap();
    assert!(writer.writer.is_empty());
    writer.flush().await.unwrap();
    assert_eq!(writer.writer.len(), FRAME);

    writer.write_all(&vec![2; FRAME]).await.unwrap();
    writer.write_all(&[3; 10]).await.unwrap();
    writer.flush().await.unwrap();
    assert_eq!(writer.writer.len(), 2 * FRAME + 10);
    assert!(writer.buffer.is_none());
}

#[tokio::test]
async fn nothing_is_buffered_while_unwritten_frames_fill_their_share() {
    let memory = Memory::default();
    let _others = memory.count_frame(usize::try_from(FRAMES_DEFAULT_BYTES).unwrap());
    let mut writer = Coalescing::new(Vec::new(), memory);
    writer.write_all(&vec![1; FRAME]).await.unwrap();
    assert_eq!(writer.writer.len(), FRAME);
}

#[tokio::test]
async fn a_stalled_client_holds_one_buffer() {
    let (near, _far) = duplex(1);
    let mut writer = Coalescing::new(near, Memory::default());
    let frames = std::iter::from_fn(|| writer.write(&vec![1; FRAME]).now_or_never());
    let taken: usize = frames.take(100).map(Result::unwrap).sum();
    assert_eq!(taken, COALESCED_WRITE_BYTES);
}

#[tokio::test]
async fn a_slow_client_gets_every_byte_in_order() {
    let (near, mut far) = duplex(1_000);
    let sizes = [
        FRAME, 3, FRAME, FRAME, FRAME, FRAME, FRAME, 200_000, 17, FRAME,
    ];
    let sent: Vec<u8> = (0..=250).cycle().take(sizes.iter().sum()).collect();
    let write = async {
        let mut writer = Coalescing::new(near, Memory::default());
        let mut rest = &sent[..];
        for size in sizes {
            writer
                .write_all(rest.split_off(..size).unwrap())
                .await
                .unwrap();
            writer.flush().await.unwrap();
        }
        writer.shutdown().await.unwrap();
    };
    let mut received = Vec::new();
    tokio::join!(write, far.read_to_end(&mut received))
        .1
        .unwrap();
    assert!(received == sent);
}
