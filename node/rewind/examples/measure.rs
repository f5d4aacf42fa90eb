//! Measures a rewind of 100,000 keys of 1 KB that were all overwritten, on two nodes with TLS:
//! `cargo run --release -p standby-rewind --example measure -- PATH/TO/standby-node [KEYS]`.

#![allow(clippy::print_stdout, reason = "it prints its results")]

use std::io;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client, Txn, TxnOp};
use rand::RngExt as _;
use standby_rewind::etcd::{Direction, Etcd, Keys, Request, Source};
use standby_rewind::{Display, Primary, Socket};
use standby_testkit::{LoopbackCluster, peak_mib};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

struct Node {
    address: String,
    tls: TlsConnector,
}

impl Primary for Node {
    async fn connect(&mut self) -> io::Result<Box<dyn Socket>> {
        let socket = TcpStream::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        let name = "node-0".try_into().map_err(io::Error::other)?;
        Ok(Box::new(self.tls.connect(name, socket).await?))
    }
}

/// Gives every key a random value, and returns the revision.
async fn write(client: &mut Client, keys: u64) -> Result<i64> {
    let mut revision = 0;
    for first in (0..keys).step_by(100) {
        let put = |number| {
            let mut value = vec![0_u8; 1_024];
            rand::rng().fill(&mut value[..]);
            TxnOp::put(format!("/shop/{number:08}"), value, None)
        };
        let puts: Vec<_> = (first..keys.min(first + 100)).map(put).collect();
        let reply = client.txn(Txn::new().and_then(puts)).await?;
        revision = reply.header().context("no header")?.revision();
    }
    Ok(revision)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let binary = arguments
        .next()
        .context("usage: measure PATH/TO/standby-node [KEYS]")?;
    let keys = arguments.next().map_or(Ok(100_000), |text| text.parse())?;
    let cluster = LoopbackCluster::start_with_tls(Path::new(&binary), &["server-only"; 2]).await?;
    let mut client = cluster.client(0).await;
    let target = write(&mut client, keys).await?;
    write(&mut client, keys).await?;

    let tls = cluster.require_certificates()?.anonymous()?;
    let node = Node {
        address: cluster.node(0).client_address(),
        tls: tls.into(),
    };
    let rows = 20;
    let quiet = false;
    let mut etcd = Etcd::new(node, None, Display { rows, quiet });
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("rewind");
    let request = |file| Request {
        keys: Keys::Prefix(b"/shop/".to_vec()),
        source: Source::Revision(target),
        missing_only: false,
        file,
    };
    let started = Instant::now();
    let plan = etcd.compare(request(Some(&file))).await?;
    let compared = started.elapsed();
    ensure!(
        etcd.apply(plan).await?.counts.update == keys,
        "not every key was written"
    );
    println!(
        "rewind of {keys} keys: {:.1?}, of which {compared:.1?} to compare and save",
        started.elapsed()
    );
    ensure!(
        etcd.compare(request(None)).await?.preview().changed() == 0,
        "keys still differ"
    );

    let started = Instant::now();
    let plan = etcd.reopen(&file, Direction::Undo).await?;
    ensure!(
        etcd.apply(plan).await?.counts.update == keys,
        "not every key was undone"
    );
    println!("undo: {:.1?}", started.elapsed());
    println!("file: {} MiB", file.metadata()?.len() >> 20);
    println!(
        "peak memory of this process: {} MiB",
        peak_mib(std::process::id())?
    );
    Ok(())
}
