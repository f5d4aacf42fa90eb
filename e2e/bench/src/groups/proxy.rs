//! A TCP proxy on loopback that delays both directions, as a long link with ample bandwidth does.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use standby_e2e::error::{Error, Result};

const CHUNK_BYTES: usize = 64 << 10;
/// The reads in flight in one direction. Beyond that, the sender sees a full TCP window.
const CHUNKS_IN_FLIGHT: usize = 16_384;
/// A delay below this sleeps on a blocking thread, because the runtime's timers are up to 2 ms late.
const COARSE_DELAY: Duration = Duration::from_millis(2);

/// A running proxy. Dropping it closes its connections.
pub struct DelayingProxy {
    /// The address that clients connect to.
    pub address: String,
    _task: JoinSet<()>,
}

impl DelayingProxy {
    /// Forwards connections to `upstream`, with `one_way` of delay in each direction.
    pub async fn start(upstream: String, one_way: Duration) -> Result<Self> {
        let failed = || Error::file("listen on", "127.0.0.1");
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed())?;
        let address = listener.local_addr().map_err(failed())?.to_string();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(connect(client, upstream.clone(), one_way));
            }
        });
        Ok(Self {
            address,
            _task: task,
        })
    }
}

async fn connect(client: TcpStream, upstream: String, delay: Duration) -> std::io::Result<()> {
    let server = TcpStream::connect(upstream).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::try_join!(
        forward(from_client, to_server, delay),
        forward(from_server, to_client, delay)
    )
    .map(drop)
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
) -> std::io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let count = from.read(&mut buffer).await?;
            let chunk = (Instant::now() + delay, buffer[..count].to_vec());
            if count == 0 || sender.send(chunk).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            if delay < COARSE_DELAY {
                let sleep = move || std::thread::sleep(due - Instant::now());
                tokio::task::spawn_blocking(sleep).await?;
            } else {
                sleep_until(due).await;
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
