//! Loads whose watchers read history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use etcd_client::{
    Client, Compare, CompareOp, Txn, TxnOp, WatchOptions, WatchResponse, WatchStream,
};

use super::Figures;
use super::server::Launcher;
use standby_e2e::error::{Error, Result};
use standby_e2e::limits::COMMAND_TIMEOUT;

const KEY: &str = "watched";
/// The revisions that the watchers fall behind by.
const LAG_REVISIONS: usize = 10_000;
/// The run ends after this many events for each watcher, on average.
const EVENTS_EACH: usize = 1_000;
const PUT_INTERVAL: Duration = Duration::from_millis(10);

async fn watch(client: &Client, options: WatchOptions) -> Result<WatchStream> {
    let mut watches = client.watch_client().max_decoding_message_size(usize::MAX);
    Ok(watches.watch(KEY, Some(options)).await?)
}

async fn next(stream: &mut WatchStream) -> Result<WatchResponse> {
    match tokio::time::timeout(COMMAND_TIMEOUT, stream.message()).await {
        Ok(Ok(Some(response))) if !response.canceled() => Ok(response),
        other => Err(Error::Unexpected(format!("the watch ended: {other:?}"))),
    }
}

async fn receive(stream: &mut WatchStream, events: usize) -> Result<()> {
    let mut received = 0;
    while received < events {
        received += next(stream).await?.events().len();
    }
    Ok(())
}

/// The longest put of another client while `watchers` on one stream, which was not read for a
/// while, catch up.
pub(super) async fn lagging(side: &Launcher<'_>, watchers: u32) -> Result<Figures> {
    let server = side.start().await?;
    let mut stream = watch(&server.client().await?, WatchOptions::new()).await?;
    for _ in 1..watchers {
        next(&mut stream).await?;
        stream.watch(KEY, None).await?;
    }
    next(&mut stream).await?;
    let put = |_| Txn::new().and_then([TxnOp::put(KEY, "v", None)]);
    server.write((0..LAG_REVISIONS).map(put)).await?;

    let is_done = Arc::new(AtomicBool::new(false));
    // Its own task, so that decoding events does not delay it.
    let writer = tokio::spawn(longest_put(server.client().await?, Arc::clone(&is_done)));
    let received = receive(&mut stream, watchers as usize * EVENTS_EACH).await;
    is_done.store(true, Ordering::Relaxed);
    let longest = writer.await;
    let longest = longest.map_err(|error| Error::Unexpected(format!("the writer: {error}")))??;
    received?;
    Ok(vec![("longestPutMs", longest.as_secs_f64() * 1_000.0)])
}

async fn longest_put(mut client: Client, is_done: Arc<AtomicBool>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    loop {
        let began = Instant::now();
        client.put("other", "v", None).await?;
        longest = longest.max(began.elapsed());
        if is_done.load(Ordering::Relaxed) {
            return Ok(longest);
        }
        tokio::time::sleep(PUT_INTERVAL).await;
    }
}

/// The CPU milliseconds to replay, with previous values, `revisions` that alternately created and
/// deleted one key.
pub(super) async fn replay(side: &Launcher<'_>, revisions: u32) -> Result<f64> {
    let server = side.start().await?;
    let toggle = |_| {
        Txn::new()
            .when([Compare::version(KEY, CompareOp::Equal, 0)])
            .and_then([TxnOp::put(KEY, "v", None)])
            .or_else([TxnOp::delete(KEY, None)])
    };
    server.write((0..revisions).map(toggle)).await?;
    let client = server.client().await?;
    let replay = async || {
        let options = WatchOptions::new().with_start_revision(1).with_prev_key();
        receive(&mut watch(&client, options).await?, revisions as usize).await
    };
    server.cpu_ms_of(replay).await
}
