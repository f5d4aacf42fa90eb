//! Measures a relay's memory with up to 1,000 etcd clients, each of which writes 100 KB.
//!
//! `cargo run -p standby-testkit --example relay_memory -- target/release/standby-node`

use std::path::PathBuf;

use anyhow::Context as _;
use standby_testkit::{LoopbackCluster, connect};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let binary = std::env::args_os().nth(1);
    let binary = PathBuf::from(binary.context("usage: relay_memory NODE_BINARY")?);
    let cluster = LoopbackCluster::start(&binary, 3, None).await?;
    let relay = cluster.start_relay(&["--log-format=json"]).await?;
    let url = format!("http://{}", relay.address());
    let mut clients = Vec::new();
    eprintln!("connections  resident KiB  of which anonymous");
    for count in [0, 100, 1_000] {
        while clients.len() < count {
            let mut client = connect(&url).await.context("cannot connect")?;
            client.put("key", vec![0; 100_000], None).await?;
            clients.push(client);
        }
        relay.wait_for("connections", count as u64).await?;
        let resident = relay.memory_kib("VmRSS")?;
        let anonymous = relay.memory_kib("RssAnon")?;
        eprintln!("{count:>11}  {resident:>12}  {anonymous:>18}");
    }
    Ok(())
}
