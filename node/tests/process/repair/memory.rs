//! `repair` fits in the memory limit of a node that is full of keys.

use etcd_client::{Client, Txn, TxnOp};
use standby_core::Position;
use standby_store::log::Log;

use super::state::damage_text;
use super::*;
use crate::zeo::standalone::{start_as, terminate};

const LIMIT_BYTES: u64 = 128 << 20;
const VALUE: &[u8] = b"the acknowledged value";

/// Runs `repair`, and returns its report and the most anonymous memory that it was seen to use.
fn measure_repair(data: &Path, flags: &[&str]) -> (String, u64) {
    let report = data.with_extension("report");
    let mut command = Command::new(binary());
    command.args(["repair", "--data-dir"]).arg(data).args(flags);
    command.stdout(fs::File::create(&report).expect("create the report"));
    let mut repair = command.spawn().expect("start");
    let mut peak_kib = 0;
    while repair.try_wait().expect("its status").is_none() {
        let status =
            fs::read_to_string(format!("/proc/{}/status", repair.id())).unwrap_or_default();
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "RssAnon:");
        peak_kib = peak_kib.max(words.nth(1).map_or(0, |kib| kib.parse().expect("a number")));
        std::thread::sleep(Duration::from_millis(5));
    }
    (
        fs::read_to_string(report).expect("read the report"),
        peak_kib << 10,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_node_that_is_full_of_keys_is_repaired_within_its_limit() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let limit = format!("--memory-limit={LIMIT_BYTES}");
    let flags = [
        "--client-listen=127.0.0.1:0",
        "--log-retain-bytes=8388608",
        &limit,
    ];
    let (node, address) = start_as(Interface::Etcd, &data, &flags).await;
    let mut client = Client::connect_to(&address).await.unwrap();
    let key = |number: u32| format!("/app/{number:027}");
    let mut count = 0;
    let refusal = loop {
        let puts = (count..count + 128).map(|number| TxnOp::put(key(number), "v".repeat(20), None));
        match client
            .txn(Txn::new().and_then(puts.collect::<Vec<_>>()))
            .await
        {
            Ok(_) => count += 128,
            Err(error) => break error,
        }
    };
    assert_says(&refusal.to_string(), "database space exceeded");
    // Some deleted keys make room for the last writes.
    let range = etcd_client::DeleteOptions::new().with_range(key(5_000));
    let deleted = client.delete(key(0), Some(range)).await.unwrap();
    client
        .compact(deleted.header().unwrap().revision(), None)
        .await
        .unwrap();
    let room = Polling::new(Duration::from_mins(1), 100).find("room for a key", async || {
        Ok(client.put("before", "", None).await.ok())
    });
    room.await.unwrap();
    // With the whole log, nothing would be salvaged. Its release waits for a periodic checkpoint.
    let release = Polling::new(Duration::from_mins(2), 100).find("a shorter log", async || {
        let log = Log::inspect(&data.join("log")).ok();
        Ok(log.filter(|log| log.base != Position::START))
    });
    release.await.unwrap();
    for (key, value) in [("balance", VALUE), ("after", b"")] {
        client.put(key, value, None).await.unwrap();
    }
    drop(client);
    terminate(node).await;
    assert_eq!(
        damage_text(&database(&data.join("engine")).join("segments"), VALUE),
        1
    );

    let (report, peak_bytes) = measure_repair(&data, &[&limit]);
    eprintln!("{count} keys were repaired in {} MiB", peak_bytes >> 20);
    assert_says(&report, "wrote a new engine");
    assert_says(&report, "salvaged without loss");
    // The kernel's own memory for the process counts toward a cgroup's limit too.
    assert!(
        (1..LIMIT_BYTES / 8 * 7).contains(&peak_bytes),
        "{peak_bytes}"
    );
    let (_node, address) = start_as(Interface::Etcd, &data, &flags).await;
    let mut client = Client::connect_to(&address).await.unwrap();
    assert_eq!(
        client.get("balance", None).await.unwrap().kvs()[0].value(),
        VALUE
    );
}
