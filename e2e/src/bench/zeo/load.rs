//! The records and transactions that the benchmarks write.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use serde::Serialize;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::client::{Pending, Revision};
use standby_zeo_transfer::{Client, ClientOptions};
use tokio::task::JoinHandle;

use super::{failed, rounded};
use crate::bench::percentile;
use crate::error::{Error, Result, ensure};

/// The size of a record in a small transaction.
pub const SMALL_RECORD_BYTES: usize = 1_000;
/// The size of a transaction that fills a database.
const FILL_TRANSACTION_BYTES: usize = 200_000;
/// The number of clients that fill a database.
const FILL_CLIENTS: usize = 4;
const NOISE_BYTES: usize = 1 << 20;
/// Timeout of one call. The longest is a pack.
const CALL_TIMEOUT: Duration = Duration::from_mins(10);
/// The tid before which ZODB loads the current revision.
const CURRENT: Tid = Tid(u64::MAX >> 1);

/// Random bytes, so that no layer gains from compression.
pub static NOISE: LazyLock<Vec<u8>> =
    LazyLock::new(|| (0..NOISE_BYTES).map(|_| rand::random()).collect());

/// A valid ZODB record of `bytes` bytes, unless its references alone take more.
pub fn record(references: impl Iterator<Item = u64>, bytes: usize) -> Vec<u8> {
    // Two pickles: the class, and a tuple of the references and a filler.
    let mut record = Vec::with_capacity(bytes);
    record.extend(b"\x80\x03cbench\nItem\n.\x80\x03(");
    for oid in references {
        record.extend(b"C\x08");
        record.extend(oid.to_be_bytes());
        record.push(b'Q');
    }
    let filler = bytes.saturating_sub(record.len() + 7);
    let start = rand::random_range(0..NOISE_BYTES - filler);
    record.push(b'B');
    record.extend(u32::try_from(filler).unwrap_or(0).to_le_bytes());
    record.extend(&NOISE[start..start + filler]);
    record.extend(b"t.");
    record
}

/// Requests the current revision of an object.
pub fn request_load(client: &mut Client, oid: u64) -> Pending {
    client.request("loadBefore", (Oid(oid), CURRENT))
}

/// Awaits the reply to [`request_load`], and checks the record's size.
pub async fn loaded(client: &mut Client, request: Pending, bytes: usize) -> Result<()> {
    let revision = Revision::from_reply(&client.reply(request).await?)?;
    let size = revision.map(|revision| revision.data.len());
    ensure(size == Some(bytes), || {
        format!("loaded {size:?} bytes instead of {bytes}")
    })
}

/// A database that starts empty. Its clients choose their own oids, as an import does.
pub struct Database {
    pub address: String,
    next_oid: AtomicU64,
}

/// Objects that form a binary tree, rooted at the first.
pub struct Tree {
    pub oids: Range<u64>,
    record_bytes: usize,
    /// The serial of each batch of objects.
    serials: Vec<Tid>,
}

impl Tree {
    fn batch(record_bytes: usize) -> u64 {
        (FILL_TRANSACTION_BYTES / record_bytes) as u64
    }

    /// The size of one revision of every object.
    pub fn bytes(&self) -> u64 {
        (self.oids.end - self.oids.start) * self.record_bytes as u64
    }
}

impl Database {
    pub fn new(address: String) -> Self {
        Self {
            address,
            next_oid: AtomicU64::new(0),
        }
    }

    /// Connects a raw client, which has no cache and costs much less CPU than a Python client.
    pub async fn connect(&self) -> Result<Client> {
        let options = ClientOptions {
            timeout: CALL_TIMEOUT,
            ..ClientOptions::default()
        };
        Ok(Client::connect(&self.address, &options).await?)
    }

    /// Takes unused oids. The first one ever taken is the root.
    pub fn allocate(&self, count: u64) -> Range<u64> {
        let first = self.next_oid.fetch_add(count, Ordering::Relaxed);
        first..first + count
    }

    /// Creates `count` objects with `revisions` revisions each.
    pub async fn fill(&self, count: u64, record_bytes: usize, revisions: u32) -> Result<Tree> {
        let batches = count.div_ceil(Tree::batch(record_bytes));
        let mut tree = Tree {
            oids: self.allocate(count),
            record_bytes,
            serials: (0..batches).map(|_| Tid::ZERO).collect(),
        };
        for _ in 0..revisions {
            let clients = (0..FILL_CLIENTS).map(|client| self.write_share(&tree, client));
            for (batch, serial) in try_join_all(clients).await?.into_iter().flatten() {
                tree.serials[batch] = serial;
            }
        }
        Ok(tree)
    }

    async fn write_share(&self, tree: &Tree, client: usize) -> Result<Vec<(usize, Tid)>> {
        let mut connection = self.connect().await?;
        let (size, oids) = (Tree::batch(tree.record_bytes), &tree.oids);
        let mut written = Vec::new();
        for batch in (client..tree.serials.len()).step_by(FILL_CLIENTS) {
            let first = oids.start + batch as u64 * size;
            let id = connection.begin();
            for oid in first..oids.end.min(first + size) {
                let left = 2 * oid - oids.start + 1;
                let data = record(left..oids.end.min(left + 2), tree.record_bytes);
                connection.store(id, (Oid(oid), tree.serials[batch], &data));
            }
            connection.vote(id).await?;
            written.push((batch, connection.finish(id).await?));
            connection.take_invalidations();
        }
        Ok(written)
    }
}

/// A client that updates one object of its own.
pub struct Committer {
    client: Client,
    oid: Oid,
    serial: Tid,
}

impl Committer {
    pub async fn open(database: &Database) -> Result<Self> {
        Ok(Self {
            client: database.connect().await?,
            oid: Oid(database.allocate(1).start),
            serial: Tid::ZERO,
        })
    }

    pub async fn commit(&mut self) -> Result<()> {
        let data = record(std::iter::empty(), SMALL_RECORD_BYTES);
        self.serial = self
            .client
            .commit(&[(self.oid, self.serial, &data)])
            .await?;
        self.client.take_invalidations();
        Ok(())
    }
}

/// The latency of small commits, in milliseconds.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Latencies {
    commits: usize,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

/// Runs `work` while one client commits small transactions back to back. A failed commit or a lost
/// connection is an error.
pub async fn with_small_commits<T>(
    database: &Database,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, Latencies)> {
    let mut committer = Committer::open(database).await?;
    committer.commit().await?;
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    // A task of its own, so that the CPU time of `work` does not count as latency.
    let task: JoinHandle<Result<Vec<f64>>> = tokio::spawn(async move {
        let mut times_ms = Vec::new();
        while times_ms.is_empty() || !stopped.load(Ordering::Relaxed) {
            let began = Instant::now();
            committer.commit().await?;
            times_ms.push(began.elapsed().as_secs_f64() * 1e3);
        }
        Ok::<_, Error>(times_ms)
    });
    let outcome = work.await;
    stop.store(true, Ordering::Relaxed);
    let times_ms = task.await.map_err(failed("run the small commits"))??;
    let at = |percent| rounded(percentile(&times_ms, percent).unwrap_or_default());
    let latencies = Latencies {
        commits: times_ms.len(),
        p50_ms: at(50),
        p99_ms: at(99),
        max_ms: at(100),
    };
    Ok((outcome?, latencies))
}
