use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::*;

const LONG: Duration = HANDSHAKE_TIMEOUT.saturating_mul(10);

fn connection() -> (DuplexStream, PrefaceTimeout<DuplexStream>) {
    let (client, server) = duplex(1 << 10);
    (client, PrefaceTimeout::new(server))
}

/// Sends `chunks`, stays silent, and returns the result of the server's next read.
async fn read_after(chunks: &[&[u8]]) -> io::Result<()> {
    let (mut client, mut server) = connection();
    for chunk in chunks {
        client.write_all(chunk).await.expect("write to pipe");
        let mut read = vec![0; chunk.len()];
        server.read_exact(&mut read).await?;
        assert_eq!(&read, chunk);
    }
    let more = tokio::time::timeout(LONG, server.read_u8()).await;
    more.map_or(Ok(()), |result| result.map(drop))
}

#[tokio::test(start_paused = true)]
async fn silent_client_or_partial_preface_times_out() {
    let too_little: [&[&[u8]]; 4] = [&[], &[b"P"], &[b"PRI"], &[b"P", b"R", b"I * HTTP/2.0\r\n"]];
    for chunks in too_little {
        let error = read_after(chunks)
            .await
            .expect_err("the protocol is still unknown");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{chunks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn client_may_idle_once_its_protocol_is_known() {
    let (first, second) = PREFACE.split_at(5);
    let enough: [&[&[u8]]; 4] = [&[PREFACE], &[first, second], &[b"G"], &[b"P", b"OST"]];
    for chunks in enough {
        read_after(chunks)
            .await
            .expect("no timeout once the protocol is known");
    }
}
