//! ZEO's data, its kinds of clients, and the checked ones.

use anyhow::{Context as _, Result, ensure};
use bytes::BytesMut;
use standby_testkit::overload::Script;
use standby_testkit::{Interface, LoopbackCluster};
use standby_zeo_protocol::{Dict, Encode, Encoding, Oid, Tid, Value, frame};
use standby_zeo_transfer::{Client, ClientError, ClientOptions};

use crate::{Database, Kind, TIMEOUT, value};

const MEDIUM: Oid = Oid(1);
const MEDIUM_BYTES: usize = 900_000;
const LARGE: Oid = Oid(2);
const LARGE_BYTES: usize = 4_000_000;
const BLOB: Oid = Oid(3);
/// An object with many revisions.
const REVISED: Oid = Oid(4);
const REVISIONS: usize = 100;
/// The first of the small objects, which one transaction writes.
const SMALL: u64 = 1_000;
const SMALL_OBJECTS: u64 = 10_000;
/// The first of the objects that fill the store's cache.
const CACHED: u64 = 100_000;
const CACHED_OBJECTS: u64 = 5_500;
/// The first object of the well-behaved client.
const OWN: u64 = 1_000_000;
const UNCOMMITTED: u64 = 2_000_000;

pub struct Zeo {
    writer: Client,
    observer: Client,
    steps: u64,
    /// The serial of the small objects.
    serial: Tid,
}

/// The bytes that a registered client sends.
struct Calls(BytesMut);

impl Calls {
    fn new(read_only: bool) -> Self {
        let mut calls = Self(BytesMut::new());
        frame::write(&mut calls.0, Encoding::Pickle.handshake());
        calls.call("register", ("1", read_only), 1)
    }

    fn call(mut self, method: &str, args: impl Encode, times: usize) -> Self {
        (0..times).for_each(|_| Encoding::Pickle.request(&mut self.0, 1, method, &args));
        self
    }

    fn reader(self, name: &'static str) -> Kind {
        Kind::reader(name, Script::raw(&self.0, true))
    }
}

/// A transaction that never votes, without the last `unsent` bytes.
pub fn open_transaction(objects: u64, record_bytes: usize, unsent: usize) -> Script {
    let (Calls(mut out), empty, record) = (Calls::new(false), &b""[..], vec![7; record_bytes]);
    let begin = (1, empty, empty, Dict(&[]), Value::None, " ");
    Encoding::Pickle.one_way(&mut out, "tpc_begin", begin);
    for oid in UNCOMMITTED..UNCOMMITTED + objects {
        Encoding::Pickle.one_way(&mut out, "storea", (Oid(oid), Tid::ZERO, &record, 1));
    }
    Script::raw(&out[..out.len() - unsent], false)
}

fn kinds(first: Tid, small: Tid, blob: Tid) -> Vec<Kind> {
    let reader = || Calls::new(true);
    let loads = |oid, times| reader().call("loadBefore", (oid, Tid::MAX), times);
    let prefetch = (SMALL..SMALL + 2_000).fold(reader(), |calls, oid| {
        calls.call("loadBefore", (Oid(oid), Tid::MAX), 1)
    });
    let iterators = [first, small].into_iter().zip([0, 2]);
    let iterators = iterators.fold(reader(), |calls, (tid, id)| {
        (calls.call("iterator_start", (tid, Value::None), 1))
            .call("iterator_next", (id,), 1)
            .call("iterator_record_start", (id, tid), 1)
            .call("iterator_record_next", (id + 1,), 2)
    });
    let listings = (reader().call("history", (REVISED, REVISIONS as u64), 20))
        .call("undoLog", (0, -100), 2)
        .call("getInvalidations", (blob,), 2);
    vec![
        loads(MEDIUM, 2).reader("loads"),
        Kind::writer("open transactions", open_transaction(25, 10_000, 0), 2_000),
        reader().call("sendBlob", (BLOB, blob), 2).reader("blobs"),
        loads(LARGE, 1).reader("large loads"),
        Kind::reader("idle clients", Script::raw(&reader().0, false)),
        Kind::writer("unfinished stores", open_transaction(1, 900_000, 9), 2_000),
        prefetch.reader("prefetches"),
        iterators.reader("iterators"),
        listings.reader("listings"),
        (reader().call("loadSerial", (LARGE, first), 1))
            .call("record_iternext", (MEDIUM,), 2)
            .reader("revisions"),
        Kind::writer(
            "unfinished large stores",
            open_transaction(1, LARGE_BYTES, 9),
            20,
        ),
        // Together they have more objects than the limit allows.
        Kind::writer("large transactions", open_transaction(80_000, 1, 0), 8),
    ]
}

async fn connect(address: &str, read_only: bool) -> Result<Client, ClientError> {
    let options = ClientOptions {
        read_only,
        timeout: TIMEOUT,
        ..ClientOptions::default()
    };
    Client::connect(address, &options).await
}

async fn write_small_objects(client: &mut Client, serial: Tid) -> Result<Tid> {
    let oids = SMALL..SMALL + SMALL_OBJECTS;
    let stores: Vec<_> = oids.map(|oid| (Oid(oid), serial, &[7; 200][..])).collect();
    Ok(client.commit(&stores).await?)
}

impl Database for Zeo {
    const INTERFACE: Interface = Interface::Zeo;

    async fn prepare(cluster: &LoopbackCluster) -> Result<(Self, Vec<Kind>)> {
        let address = cluster.node(0).client_address();
        let mut writer = connect(&address, false).await?;
        let medium = value(1, MEDIUM_BYTES);
        let large = value(2, LARGE_BYTES);
        let stores = [(MEDIUM, Tid::ZERO, &*medium), (LARGE, Tid::ZERO, &large)];
        let first = writer.commit(&stores).await?;
        let mut serial = Tid::ZERO;
        for _ in 0..REVISIONS {
            serial = writer.commit(&[(REVISED, serial, b"revised")]).await?;
        }
        let id = writer.begin();
        let record = (BLOB, Tid::ZERO, &b"blob"[..]);
        writer.store_blob(id, record, &*large).await?;
        writer.vote(id).await?;
        let blob = writer.finish(id).await?;
        let serial = write_small_objects(&mut writer, Tid::ZERO).await?;
        for batch in 0..CACHED_OBJECTS / 500 {
            let oids = (batch * 500..).take(500).map(|number| Oid(CACHED + number));
            let stores: Vec<_> = oids.map(|oid| (oid, Tid::ZERO, &[7; 10_000][..])).collect();
            writer.commit(&stores).await?;
            for (oid, ..) in stores {
                writer.load(oid).await?;
            }
        }
        let zeo = Self {
            writer,
            observer: connect(&address, true).await?,
            steps: 0,
            serial,
        };
        Ok((zeo, kinds(first, serial, blob)))
    }

    fn follower_address(cluster: &LoopbackCluster) -> String {
        cluster.node(1).read_only_address()
    }

    async fn step(&mut self) -> Result<()> {
        let oid = Oid(OWN + self.steps);
        let value = value(self.steps, 100);
        let tid = self.writer.commit(&[(oid, Tid::ZERO, &value)]).await?;
        self.steps += 1;
        let next = self.observer.next_invalidation().await?;
        ensure!(
            next.tid == tid && *next.oids == [oid],
            "{oid}: {}",
            next.tid
        );
        let read = self.observer.load(oid).await?.context("no revision")?;
        ensure!(read.data == value, "{oid} has wrong data");
        // An invalidation that is large for every client.
        if self.steps % 100 == 10 {
            self.serial = write_small_objects(&mut self.writer, self.serial).await?;
            let next = self.observer.next_invalidation().await?;
            let oids = next.oids.iter().map(|oid| oid.0);
            ensure!(next.tid == self.serial && oids.eq(SMALL..SMALL + SMALL_OBJECTS));
        }
        Ok(())
    }

    async fn read_large(address: &str) -> Result<bool> {
        let Ok(mut client) = connect(address, true).await else {
            return Ok(false);
        };
        match client.load(LARGE).await {
            Err(error) if error.is_disconnect() => Ok(false),
            read => {
                let data = read?.context("no revision")?.data;
                ensure!(data == value(2, LARGE_BYTES), "wrong data");
                Ok(true)
            }
        }
    }

    async fn check_copy(&self, cluster: &LoopbackCluster, at: usize) -> Result<()> {
        let mut client = connect(&cluster.node(at).read_only_address(), true).await?;
        for step in 0..self.steps {
            let read = client.load(Oid(OWN + step)).await?.context("no revision")?;
            ensure!(read.data == value(step, 100), "node-{at}, step {step}");
        }
        Ok(())
    }
}
