//! Watches that read history, and watches of live writes.

use std::time::Duration;

use etcd_client::WatchFilterType::{NoDelete, NoPut};
use etcd_client::{
    Client, DeleteOptions, TxnOp, WatchOptions, WatchRequestSender, WatchResponse,
    WatchResponseStream,
};
use futures::future::try_join_all;
use standby_e2e::error::{Error, Result, ensure};
use tokio::time::sleep;

use super::{CALLS, Site, each, expect, fill, key, put, signed, value};

const EVENTS: usize = 20_000;
const EVENTS_PER_REVISION: usize = 10;
const STREAMS: usize = 500;
/// Longer than the node's interval of progress notifications.
const IDLE: Duration = Duration::from_secs(6);

/// Both halves, so that requests can be sent while responses are read.
type Stream = (WatchRequestSender, WatchResponseStream);

async fn next(responses: &mut WatchResponseStream) -> Result<WatchResponse> {
    match responses.message().await? {
        Some(response) if !response.canceled() => Ok(response),
        other => Err(Error::Unexpected(format!("the watch ended: {other:?}"))),
    }
}

/// Opens a stream with one watcher, and waits until that exists.
pub(super) async fn open(client: &Client, key: &str, options: WatchOptions) -> Result<Stream> {
    let mut watches = client.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = watches.watch(key, Some(options)).await?.split();
    let is_created = next(&mut stream.1).await?.created();
    ensure(is_created, || "the watch was not created".to_owned())?;
    Ok(stream)
}

/// Reads exactly `events` events.
pub(super) async fn receive((_, responses): &mut Stream, events: usize) -> Result<()> {
    let mut received = 0;
    while received < events {
        received += next(responses).await?.events().len();
    }
    expect(received, events)
}

/// Opens a stream with `watchers` watchers, and waits until they exist and `events` have arrived.
async fn open_shared(
    client: &Client,
    (watchers, events): (usize, usize),
    key: impl Fn(usize) -> String,
    options: &WatchOptions,
) -> Result<Stream> {
    let (mut requests, mut responses) = open(client, "other", WatchOptions::new()).await?;
    let create = async {
        for at in 0..watchers {
            let options = options.clone().with_watch_id(signed(at) + 1);
            requests.watch(key(at), Some(options)).await?;
        }
        Ok(())
    };
    let read = async {
        let (mut created, mut received) = (0, 0);
        while created < watchers || received < events {
            let response = next(&mut responses).await?;
            created += usize::from(response.created());
            received += response.events().len();
        }
        expect(received, events)
    };
    tokio::try_join!(create, read)?;
    Ok((requests, responses))
}

/// Opens `streams` streams at once, and reads `events` events from each.
async fn open_many(
    client: &Client,
    (streams, events): (usize, usize),
    key: impl Fn(usize) -> String,
    options: &WatchOptions,
) -> Result<Vec<Stream>> {
    try_join_all((0..streams).map(async |at| {
        let mut stream = open(client, &key(at), options.clone()).await?;
        receive(&mut stream, events).await?;
        Ok(stream)
    }))
    .await
}

pub(super) fn prefix() -> WatchOptions {
    WatchOptions::new().with_prefix()
}

pub(super) async fn replays(site: &Site<'_>) -> Result<()> {
    let client = &site.client;
    let (events, streams) = (site.scaled(EVENTS), site.scaled(STREAMS));
    let each_key = EVENTS / STREAMS;
    let write = async |operation: &dyn Fn(usize) -> TxnOp| {
        fill(client, 0..events, EVENTS_PER_REVISION, operation).await
    };

    let start = site.fill("/quiet/", site.scaled(12_000)).await? + 1;
    write(&|at| put("/once/", at, None)).await?;
    // The only event of the quiet prefix shows that a stream has caught up.
    let next_start = site.fill("/quiet/", 1).await? + 1;
    let one_key = WatchOptions::new().with_start_revision(start);
    let quiet = one_key.clone().with_prefix();
    let spread = |at| key("/once/", at * each_key);
    let resume =
        async || open_many(client, (site.scaled(300), 1), |_| "/quiet/".into(), &quiet).await;
    site.once("quiet-prefix", "300 streams, 12,000 keys", resume)
        .await;
    let replay = async || open_many(client, (streams, 1), spread, &one_key).await;
    site.once("one-event-each", "500 streams, 20,000 events", replay)
        .await;
    let replay = async || open_shared(client, (streams, streams), spread, &one_key).await;
    site.once("one-stream", "500 watchers, 20,000 events", replay)
        .await;

    write(&|at| put("/busy/", at % streams, None)).await?;
    let one_key = WatchOptions::new().with_start_revision(next_start);
    let busy = |at| key("/busy/", at);
    let replay = async || open_many(client, (streams, each_key), busy, &one_key).await;
    site.once("40-events-each", "500 streams, 20,000 events", replay)
        .await;

    let everything = DeleteOptions::new().with_prefix();
    site.kv().delete("/busy/", Some(everything.clone())).await?;
    let large = site.scaled(200);
    let put_large = |at| TxnOp::put(key("/large/", at), value(at, 100_000), None);
    let last = fill(client, 0..large, 5, put_large).await? + 1;
    site.kv().delete("/large/", Some(everything)).await?;
    site.fill("other", 1).await?;
    let all = || one_key.clone().with_prefix();
    let deleted = prefix().with_start_revision(last).with_prev_key();
    let (many, few) = ("20,000 events", "200 events of 100 KB");
    #[rustfmt::skip]
    let rows = [
        ("prefix", many, "/busy/", all(), events + streams),
        ("prev-kv", many, "/busy/", all().with_prev_key(), events + streams),
        ("no-put", many, "/busy/", all().with_filters([NoPut]), streams),
        ("no-delete", many, "/busy/", all().with_filters([NoDelete]), events),
        ("large-values", few, "/large/", all().with_filters([NoDelete]), large),
        ("large-revision", few, "/large/", deleted.clone(), large),
        ("fragments", few, "/large/", deleted.with_fragment(), large),
    ];
    for (name, work, key, options, events) in rows {
        let replay = async || open_many(client, (1, events), |_| key.into(), &options).await;
        site.once(name, work, replay).await;
    }
    Ok(())
}

pub(super) async fn live(site: &Site<'_>) -> Result<()> {
    let client = &site.client;
    let calls = site.scaled(CALLS);
    site.fill("/live/", calls).await?;
    let write = async |puts| {
        let put = async |at| {
            let put = site.kv().put(key("/live/", at), value(at, 256), None).await;
            Ok(put?.header().is_some())
        };
        each(puts, put).await
    };
    #[rustfmt::skip]
    let rows = [
        ("live", "1,000 puts", 1, calls, prefix()),
        ("prev-kv", "1,000 puts", 1, calls, prefix().with_prev_key()),
        ("fan-out", "300 streams, 50 puts", site.scaled(300), 50, prefix()),
        ("fan-out-prev-kv", "300 streams, 50 puts", site.scaled(300), 50, prefix().with_prev_key()),
    ];
    for (name, work, streams, puts, options) in rows {
        let measure = async || {
            let mut streams =
                open_many(client, (streams, 0), |_| "/live/".into(), &options).await?;
            let read = try_join_all(streams.iter_mut().map(|stream| receive(stream, puts)));
            site.measure(async || tokio::try_join!(write(puts), read))
                .await
        };
        site.run.row(name, work, measure).await;
    }
    let own_key = |at| key("/live/", at);
    for (name, options, events) in [
        ("many-keys", WatchOptions::new(), calls),
        ("many-ranges", prefix(), calls),
        ("filtered", prefix().with_filters([NoPut]), 0),
    ] {
        let measure = async || {
            let mut stream = open_shared(client, (calls, 0), own_key, &options).await?;
            let read = receive(&mut stream, events);
            site.measure(async || tokio::try_join!(write(calls), read))
                .await
        };
        site.run.row(name, "1,000 watchers and puts", measure).await;
    }
    streams(site).await;
    Ok(())
}

/// The rows without events.
async fn streams(site: &Site<'_>) {
    let client = &site.client;
    let watchers = site.scaled(3_000);
    let own_key = |at| key("/idle/", at);
    site.once("create-and-cancel", "3,000 watchers", async || {
        let stream = open_shared(client, (watchers, 0), own_key, &prefix()).await?;
        let (mut requests, mut responses) = stream;
        let cancel = async {
            for id in 1..=signed(watchers) {
                requests.cancel(id).await?;
            }
            Ok(())
        };
        let read = async {
            let mut canceled = 0;
            for _ in 0..watchers {
                let response = responses.message().await?;
                canceled += usize::from(response.is_some_and(|response| response.canceled()));
            }
            expect(canceled, watchers)
        };
        tokio::try_join!(cancel, read)
    })
    .await;
    let progress = async || {
        let calls = site.scaled(300);
        let (mut requests, mut responses) =
            open_shared(client, (calls, 0), own_key, &prefix()).await?;
        site.measure(async || {
            for _ in 0..calls {
                requests.request_progress().await?;
                expect(next(&mut responses).await?.events().len(), 0)?;
            }
            Ok(())
        })
        .await
    };
    (site
        .run
        .row("progress", "300 watchers and requests", progress))
    .await;
    let open = async |streams| open_many(client, (streams, 0), own_key, &prefix()).await;
    let calls = site.scaled(CALLS);
    site.once("open", "1,000 streams", async || open(calls).await)
        .await;
    let idle = async || {
        let _streams = open(watchers).await?;
        site.measure(async || {
            sleep(IDLE).await;
            Ok(())
        })
        .await
    };
    site.run.row("idle", "3,000 streams for 6 s", idle).await;
}
