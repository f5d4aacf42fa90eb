//! What well-behaved clients do. None retries, so a load fails at its first refusal.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Txn, TxnOp};
use futures::future::try_join_all;
use futures::{TryStreamExt as _, stream};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_testkit::Interface;
use standby_testkit::overload::Script;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::client::Revision;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::sleep;

use super::server::Server;
use crate::value;

/// The number of clients that are connecting at a time, where they do not arrive together.
const CONNECTING: usize = 16;

#[derive(Clone, Copy, Debug)]
pub enum Load {
    /// Long-lived clients have one burst each, one client at a time.
    RareBursts,
    /// Clients have their bursts at the same moment.
    SimultaneousBursts,
    /// Briefly paused clients list small values that are followed by large ones.
    MixedValues,
    /// Distant clients arrive together, while near ones come and go.
    DistantClients,
    /// HTTP/1.1 clients leave their connection open.
    IdleHttpClients,
    /// Clients keep a stream for each of their leases, while others have bursts.
    IdleLeases,
    /// Distant and briefly paused ZEO clients commit and prefetch records of mixed sizes, while others
    /// come and go.
    Zeo,
}

impl Load {
    pub const ALL: [Self; 7] = [
        Self::RareBursts,
        Self::SimultaneousBursts,
        Self::MixedValues,
        Self::DistantClients,
        Self::IdleHttpClients,
        Self::IdleLeases,
        Self::Zeo,
    ];

    pub const fn interface(self) -> Interface {
        match self {
            Self::Zeo => Interface::Zeo,
            _ => Interface::Etcd,
        }
    }

    pub async fn run(self, server: &Server, scale: usize, rng: StdRng) -> Result<()> {
        let _streams = match self {
            Self::Zeo => Vec::new(),
            Self::IdleLeases => lasting_streams(server, 15 + 3 * scale).await?,
            _ => lasting_streams(server, 1).await?,
        };
        let passing = come_and_go(server, 100 * scale);
        match self {
            Self::RareBursts => rare_bursts(server, 120 * scale, rng).await,
            Self::SimultaneousBursts => simultaneous_bursts(server, 20 + 5 * scale, rng).await,
            Self::IdleLeases => rare_bursts(server, 5, rng).await,
            Self::MixedValues => mixed_values(server, 40 * scale, rng).await,
            Self::DistantClients => {
                tokio::try_join!(distant_clients(server, 250 * scale), passing).map(drop)
            }
            Self::IdleHttpClients => idle_http_clients(server, 850 + 210 * scale).await,
            Self::Zeo => tokio::try_join!(zeo_clients(server, 30 * scale, rng), passing).map(drop),
        }
    }
}

fn burst(rng: &mut StdRng) -> Script {
    Script::puts("burst", rng.random_range(1..200), rng.random_range(80..120))
}

fn pause(rng: &mut StdRng) -> Duration {
    Duration::from_millis(rng.random_range(0..3_000))
}

async fn expect_served(
    script: Script,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<()> {
    let smallest_response = script.run_once(stream, Duration::ZERO).await?;
    ensure!(smallest_response > 0, "a call was refused");
    Ok(())
}

/// Opens 100 keep-alive streams and 10 watch streams for each of the `clients`.
async fn lasting_streams(server: &Server, clients: usize) -> Result<Vec<impl AsyncRead + use<>>> {
    let lease = server
        .etcd_client()
        .await?
        .lease_grant(3_600, None)
        .await?
        .id();
    let mut connections = Vec::new();
    for _ in 0..clients {
        for (script, streams) in [
            (Script::keep_alives(lease, 100), 100),
            (Script::watch_streams("/none/", 0, 1, 10), 10),
        ] {
            let mut connection = server.grpc().await?;
            script.open(&mut connection, streams).await?;
            connections.push(connection);
        }
    }
    Ok(connections)
}

async fn rare_bursts(server: &Server, clients: usize, mut rng: StdRng) -> Result<()> {
    // This client has the largest burst, but idle ones must reconnect before it loses its watch.
    let mut watcher = server.etcd_client().await?;
    let mut events = watcher.watch("watched", None).await?;
    events.message().await?;
    try_join_all((0..300).map(async |_| watcher.kv_client().put("burst", "", None).await)).await?;
    let mut connections = Vec::new();
    for number in 1..=clients {
        let mut stream = server.grpc().await?;
        let outcome = expect_served(burst(&mut rng), &mut stream).await;
        outcome.with_context(|| format!("client {number}"))?;
        connections.push(stream);
    }
    watcher.put("watched", "", None).await?;
    let response = events.message().await?.context("the watch ended")?;
    ensure!(response.events().len() == 1, "{response:?}");
    Ok(())
}

async fn simultaneous_bursts(server: &Server, clients: usize, mut rng: StdRng) -> Result<()> {
    let mut connections = try_join_all((0..clients).map(|_| server.grpc())).await?;
    let bursts = connections
        .iter_mut()
        .map(|stream| expect_served(burst(&mut rng), stream));
    try_join_all(bursts).await.map(drop)
}

async fn mixed_values(server: &Server, large_values: usize, mut rng: StdRng) -> Result<()> {
    let mut client = server.etcd_client().await?;
    let mut total_bytes = 0;
    let mut put = |key: String, sizes| {
        let size: usize = rng.random_range(sizes);
        total_bytes += size as u64;
        TxnOp::put(key, vec![7; size], None)
    };
    for batch in 0..26 {
        let small = (0..100).map(|number| put(format!("/s/a{batch}-{number}"), 1..800));
        client
            .txn(Txn::new().and_then(small.collect::<Vec<_>>()))
            .await?;
    }
    for number in 0..large_values {
        let large = put(format!("/s/b{number}"), 50_000..250_000);
        client.txn(Txn::new().and_then([large])).await?;
    }
    for script in [Script::range_stream("/s/"), Script::range("/s/", 0, 1)] {
        let bytes = script
            .run_once(&mut server.grpc().await?, pause(&mut rng))
            .await?;
        ensure!(bytes > total_bytes, "{bytes} of {total_bytes} bytes");
    }
    Ok(())
}

async fn distant_clients(server: &Server, clients: usize) -> Result<()> {
    let client = async |_| {
        let mut stream = server.connect(Some("h2"), Duration::from_secs(1)).await?;
        expect_served(Script::puts("distant", 100, 1), &mut stream).await
    };
    try_join_all((0..clients).map(client)).await.map(drop)
}

async fn idle_http_clients(server: &Server, clients: usize) -> Result<()> {
    let client = async || {
        let mut stream = server.connect(Some("http/1.1"), Duration::ZERO).await?;
        stream
            .write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .await?;
        stream.flush().await?;
        while stream.read_u8().await? != b'}' {}
        anyhow::Ok(stream)
    };
    let connecting = stream::iter((0..clients).map(|_| Ok(client())));
    let connections = connecting
        .try_buffer_unordered(CONNECTING)
        .try_collect::<Vec<_>>();
    connections.await.map(drop)
}

async fn zeo_clients(server: &Server, clients: usize, mut rng: StdRng) -> Result<()> {
    let client = async |oid: Oid, size, round_trip, pause| {
        let mut client = server.zeo_client(round_trip).await?;
        let record = value(oid.0, size);
        client.commit(&[(oid, Tid::ZERO, &record)]).await?;
        let count = (1_000_000 / size).clamp(1, 100);
        let loads: Vec<_> = (0..count)
            .map(|_| client.request("loadBefore", (oid, Tid::MAX)))
            .collect();
        client.flush().await?;
        sleep(pause).await;
        for load in loads {
            let revision = Revision::from_reply(&client.reply(load).await?)?;
            ensure!(revision.is_some_and(|revision| revision.data == record));
        }
        Ok(client)
    };
    let clients = (1..).take(clients).map(|oid| {
        let size = 100_usize << rng.random_range(0..14);
        client(Oid(oid), size, pause(&mut rng) / 3, pause(&mut rng))
    });
    try_join_all(clients).await.map(drop)
}

/// Each client connects, reads and disconnects.
pub async fn come_and_go(server: &Server, clients: usize) -> Result<()> {
    let client = async |_| match server.interface {
        Interface::Etcd => {
            expect_served(Script::range("/none/", 1, 1), &mut server.grpc().await?).await
        }
        Interface::Zeo => {
            server
                .zeo_client(Duration::ZERO)
                .await?
                .last_transaction()
                .await?;
            Ok(())
        }
    };
    stream::iter((0..clients).map(Ok))
        .try_for_each_concurrent(CONNECTING, client)
        .await
}
