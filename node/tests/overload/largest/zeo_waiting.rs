//! ZEO's rows for calls that wait. Each puts more into one state than the memory limit could hold. Meanwhile, a
//! bystander must be able to load, to catch up on invalidations and to commit.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use standby_zeo::limits::{FINISHES_MAX, LOCK_KEPT, METADATA_BYTES_MAX};
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::client::TransactionId;
use standby_zeo_transfer::{Client, ClientOptions};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::zeo::{SMALL, commit, connect, record};
use super::{BYSTANDER_TIMEOUT, KIB, MIB, Nodes, PRIMARY, Row, STANDBY};

pub const ROWS: &[Row] = &[
    Row {
        name: "waiting for the commit lock",
        methods: "",
        flags: &[],
        is_quick: true,
        run: |nodes| Box::pin(for_the_lock(nodes)),
    },
    Row {
        name: "waiting for the standby",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(for_the_standby(nodes)),
    },
    Row {
        name: "waiting for a client that reads no record",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_unread_records(nodes)),
    },
    Row {
        name: "waiting for a client that reads no history",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_unread_history(nodes)),
    },
    Row {
        name: "waiting for a client that reads no pending record",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_unread_drafts(nodes, false)),
    },
    Row {
        name: "waiting for a client that reads no conflict",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_unread_drafts(nodes, true)),
    },
];

const SHARED: Oid = Oid(1);
const BYSTANDER: Oid = Oid(2);
/// The first of the objects that the waiting clients create.
const NEW: u64 = 1_000;
/// The ID of each transaction with the largest metadata.
const VERBOSE: TransactionId = 1;
/// No reply shows that the node has handled a request, if its client reads none.
const SETTLE: Duration = Duration::from_secs(1);

struct Bystander {
    /// The transaction before its last write.
    before: Tid,
    serial: Tid,
}

impl Bystander {
    async fn new(nodes: &Nodes) -> Result<Self> {
        let (before, serial) = (Tid::ZERO, Tid::ZERO);
        let mut bystander = Self { before, serial };
        bystander.write(nodes).await?;
        bystander.write(nodes).await?;
        Ok(bystander)
    }

    /// The record is large enough to be loaded in a turn.
    async fn write(&mut self, nodes: &Nodes) -> Result<()> {
        let write = async {
            let store = (BYSTANDER, self.serial, &*record(MIB / 2, 0));
            anyhow::Ok(connect(nodes).await?.commit(&[store]).await?)
        };
        let written = timeout(BYSTANDER_TIMEOUT, write).await;
        let tid = written.context("the bystander's commit")??;
        self.before = std::mem::replace(&mut self.serial, tid);
        Ok(())
    }

    async fn read(&self, nodes: &Nodes) -> Result<()> {
        let read = async {
            let address = nodes.cluster.node(PRIMARY).read_only_address();
            let options = ClientOptions {
                read_only: true,
                ..ClientOptions::default()
            };
            let mut client = Client::connect(&address, &options).await?;
            let loaded = client.load(BYSTANDER).await?.context("no revision")?;
            ensure!(loaded.data == record(MIB / 2, 0));
            client.call("getInvalidations", (self.before,)).await?;
            client.call("undoLog", (0_u32, 1_u32)).await?;
            Ok(())
        };
        let read = timeout(BYSTANDER_TIMEOUT, read).await;
        read.context("the bystander's reads")?
    }

    /// Reads and writes while the `waiting` clients stay connected.
    async fn pass(&mut self, nodes: &Nodes, waiting: Vec<Client>) -> Result<()> {
        sleep(SETTLE).await;
        self.read(nodes).await?;
        self.write(nodes).await?;
        drop(waiting);
        Ok(())
    }
}

/// Buffers a transaction with the largest metadata, which creates `oid`.
fn store_verbosely(client: &mut Client, oid: Oid) {
    let text = vec![b'x'; METADATA_BYTES_MAX];
    let long = Value::from(bytes::Bytes::from(vec![b'x'; METADATA_BYTES_MAX - KIB]));
    let extension = Value::dict([("long", long)]);
    let begin = (VERBOSE, &*text, &*text, extension, Value::None, " ");
    client.one_way("tpc_begin", begin);
    client.store(VERBOSE, (oid, Tid::ZERO, SMALL));
}

/// The number of such transactions that exceed the memory limit.
const fn too_many_verbose(nodes: &Nodes) -> u64 {
    (nodes.limit / (5 * METADATA_BYTES_MAX / 2)) as u64
}

async fn for_the_lock(nodes: &mut Nodes) -> Result<()> {
    let mut bystander = Bystander::new(nodes).await?;
    let mut holder = connect(nodes).await?;
    let id = holder.begin();
    holder.store(id, (SHARED, Tid::ZERO, SMALL));
    holder.vote(id).await?;
    let mut waiting = Vec::new();
    for oid in (NEW..NEW + too_many_verbose(nodes)).map(Oid) {
        let mut client = connect(nodes).await?;
        store_verbosely(&mut client, oid);
        _ = client.request("vote", (VERBOSE,));
        client.call("ping", ()).await?;
        waiting.push(client);
    }
    bystander.read(nodes).await?;
    // Each would keep the lock until its timeout.
    for client in waiting.iter_mut().rev() {
        client.one_way("tpc_abort", (VERBOSE,));
        client.flush().await?;
    }
    holder.finish(id).await?;
    bystander.write(nodes).await
}

async fn for_the_standby(nodes: &mut Nodes) -> Result<()> {
    let mut bystander = Bystander::new(nodes).await?;
    let mut clients = Vec::new();
    for first in (NEW..NEW + too_many_verbose(nodes)).step_by(FINISHES_MAX / 8) {
        clients.push((connect(nodes).await?, first));
    }
    nodes.cluster.pause(STANDBY)?;
    let mut commits = JoinSet::new();
    for (mut client, first) in clients {
        // The node may refuse a commit, and then closes the connection.
        commits.spawn(async move {
            for oid in (first..).take(FINISHES_MAX / 8).map(Oid) {
                store_verbosely(&mut client, oid);
                client.call("vote", (VERBOSE,)).await?;
                _ = client.request("tpc_finish", (VERBOSE,));
            }
            client.call("ping", ()).await
        });
    }
    // The primary closes these connections once it has lacked a confirmation for some seconds.
    timeout(crate::TIMEOUT, commits.join_all()).await?;
    let report = nodes.cluster.fresh_report(PRIMARY).await?;
    let waiting = report.log_last_index - report.commit_index;
    ensure!(waiting > 0, "no commit has waited");
    nodes.resume(STANDBY).await?;
    bystander.read(nodes).await?;
    bystander.write(nodes).await
}

/// Connects `count` clients, each of which `asks` and reads no further.
async fn stall(
    nodes: &Nodes,
    count: usize,
    asks: impl AsyncFn(&mut Client) -> Result<()>,
) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for _ in 0..count {
        let mut client = connect(nodes).await?;
        asks(&mut client).await?;
        clients.push(client);
    }
    // Their requests reach the node together, so that none has to wait for the memory of another.
    for client in &mut clients {
        client.flush().await?;
    }
    Ok(clients)
}

async fn with_unread_records(nodes: &mut Nodes) -> Result<()> {
    let mut bystander = Bystander::new(nodes).await?;
    let (mut client, data) = (connect(nodes).await?, record(8 * MIB, 1));
    let id = client.begin();
    let blob = (SHARED, Tid::ZERO, &*data);
    client.store_blob(id, blob, &*data).await?;
    let tid = commit(&mut client, id).await?;
    for method in [
        "loadBefore",
        "loadSerial",
        "sendBlob",
        "record_iternext",
        "iterator_record_next",
    ] {
        let asks = async |client: &mut Client| {
            _ = match method {
                "loadBefore" => client.request(method, (SHARED, Tid::MAX)),
                "record_iternext" => client.request(method, (SHARED,)),
                "iterator_record_next" => {
                    let parent = client.call("iterator_start", (tid, tid)).await?;
                    client.call("iterator_next", (&parent,)).await?;
                    let records = client.call("iterator_record_start", (parent, tid));
                    let records = records.await?;
                    client.request(method, (records,))
                }
                _ => client.request(method, (SHARED, tid)),
            };
            Ok(())
        };
        let waiting = stall(nodes, nodes.limit / data.len() + 2, asks).await?;
        bystander.pass(nodes, waiting).await.context(method)?;
    }
    Ok(())
}

/// These are the calls of `export`, `rewind` and `history`, and of the stock tools that copy a database.
async fn with_unread_history(nodes: &mut Nodes) -> Result<()> {
    let mut bystander = Bystander::new(nodes).await?;
    let mut client = connect(nodes).await?;
    store_verbosely(&mut client, SHARED);
    let tid = commit(&mut client, VERBOSE).await?;
    let count = usize::try_from(too_many_verbose(nodes))?;
    for method in [
        "undoLog",
        "history",
        "iterator_next",
        "iterator_record_next",
    ] {
        let asks = async |client: &mut Client| {
            let start = (tid, tid, method == "iterator_record_next");
            let iterator = client.call("iterator_start", start).await?;
            // The sockets' buffers could take one reply.
            for _ in 0..2 {
                _ = match method {
                    "undoLog" => client.request(method, (0_u32, 1_u32)),
                    "history" => client.request(method, (SHARED, 1_u32)),
                    _ => client.request(method, (&iterator,)),
                };
            }
            Ok(())
        };
        let waiting = stall(nodes, count, asks).await?;
        bystander.pass(nodes, waiting).await.context(method)?;
    }
    Ok(())
}

/// Each client has stored a large record, and asks for it, or for the conflict that `has_conflict`.
async fn with_unread_drafts(nodes: &mut Nodes, has_conflict: bool) -> Result<()> {
    const CLIENTS: u32 = 9;
    let mut bystander = Bystander::new(nodes).await?;
    let mut client = connect(nodes).await?;
    let outdated = client.commit(&[(SHARED, Tid::ZERO, SMALL)]).await?;
    client.commit(&[(SHARED, outdated, &record(1, 1))]).await?;
    let data = record(nodes.limit / 8, 2);
    let asks = async |client: &mut Client| {
        let id = client.begin();
        client.store(id, (SHARED, outdated, &data));
        client.call("ping", ()).await?;
        if has_conflict {
            _ = client.request("vote", (id,));
        } else {
            _ = client.request("loadSerial", (SHARED, Tid::MAX));
        }
        Ok(())
    };
    let waiting = stall(nodes, CLIENTS as usize, asks).await?;
    if has_conflict {
        // The lock is kept for each in turn.
        sleep(LOCK_KEPT * CLIENTS).await;
    }
    bystander.pass(nodes, waiting).await
}
