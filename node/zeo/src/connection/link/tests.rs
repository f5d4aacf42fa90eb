use tokio::io::{AsyncWriteExt as _, duplex};

use super::*;
use crate::limits::CONTENDED_PAUSE;
use crate::shares::ZeoShares;

#[tokio::test(start_paused = true)]
async fn a_paused_sender_makes_way_and_is_closed_only_if_its_request_fits_nowhere() {
    // Requests have 1 MiB, and as much again can be set aside.
    let pools = Arc::new(Pools::new(ZeoShares::divide(32 << 20, true)));
    let mut request = BytesMut::new();
    frame::write(&mut request, &vec![0; 500_000]);
    let is_received = async |_| {
        let (mut client, server) = duplex(request.len());
        let mut link = Link::new(Box::new(server), Encoding::Pickle, &pools);
        let send = async {
            client.write_all(&request[..100]).await.unwrap();
            tokio::time::sleep(10 * CONTENDED_PAUSE).await;
            // The server may have closed the connection.
            let _ = client.write_all(&request[100..]).await;
        };
        let receive = async move {
            while link.next_frame(usize::MAX)?.is_none() {
                link.read().await?;
            }
            Outcome::Ok(())
        };
        tokio::join!(send, receive).1.is_ok()
    };
    let received = futures::future::join_all((0..4).map(is_received)).await;
    assert_eq!(received, [true, true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_set_aside_expires_although_its_reads_are_canceled() {
    let pools = Arc::new(Pools::new(ZeoShares::divide(32 << 20, true)));
    let (mut client, server) = duplex(16);
    let mut link = Link::new(Box::new(server), Encoding::Pickle, &pools);
    client.write_u32(500_000).await.unwrap();
    assert!(link.read().await.is_ok());
    link.reserve_input().await;
    assert!(link.set_input_aside().is_ok());
    // Each invalidation cancels a read like this.
    let mut read = async || tokio::time::timeout(SUSPENSION_MAX * 2 / 3, link.read()).await;
    assert!(read().await.is_err());
    assert!(matches!(read().await, Ok(Err(Failure::Closed(_)))));
}
