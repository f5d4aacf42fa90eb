//! A node within its limits on open files and memory, and the environment that it starts in.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use etcd_client::{Client, CompactionOptions, DeleteOptions, GetOptions, Txn, TxnOp, WatchOptions};
use standby_testkit::Interface;
use tokio::net::TcpStream;

use crate::damage::commit_blobs;
use crate::support::{SMALL_SEGMENTS, binary, catch_up, client, create_all, shut_down, start_with};
use crate::workload::{Workload, Zeo};

/// Timeout for a line to appear in a node's log.
const TIMEOUT: Duration = Duration::from_mins(5);

/// A standalone node, which is killed on drop.
struct Standalone {
    process: Child,
    log: tempfile::NamedTempFile,
    address: String,
}

impl Standalone {
    /// Runs `command`, which names the node's binary, and waits until it serves.
    async fn start(command: &mut Command, dir: &Path) -> Self {
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        let stderr = File::create(log.path()).expect("open the log");
        command.args(["--standalone", "--log-format=json", SMALL_SEGMENTS]);
        command.args(["--client-listen=127.0.0.1:0", "--data-dir"]);
        let mut node = Self {
            process: command.arg(dir).stderr(stderr).spawn().expect("start"),
            log,
            address: String::new(),
        };
        let started = node.logged("node started").await;
        let started: serde_json::Value = serde_json::from_str(&started).expect("JSON");
        node.address = started["address"].as_str().expect("an address").into();
        node
    }

    /// Waits for a whole line of the log that contains `text`.
    async fn logged(&mut self, text: &str) -> String {
        let start = Instant::now();
        loop {
            let log = std::fs::read_to_string(self.log.path()).expect("read the log");
            if let Some(line) = log
                .lines()
                .find(|it| it.contains(text) && it.ends_with('}'))
            {
                return line.to_owned();
            }
            let exit = self.process.try_wait().expect("poll the process");
            assert!(exit.is_none() && start.elapsed() < TIMEOUT, "{text}: {log}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn peak_mib(&self) -> u64 {
        standby_testkit::peak_mib(self.process.id()).expect("the node is running")
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

for_each_interface!(leaked_connections_leave_files_for_the_store);

async fn leaked_connections_leave_files_for_the_store<W: Workload>() {
    const FILES: usize = 128;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new("sh");
    let script = format!("ulimit -n {FILES} && exec \"$@\"");
    command.args(["-c", &script, "sh"]).arg(binary());
    if W::INTERFACE == Interface::Zeo {
        command.arg("--interface=zeo");
    }
    let mut node = Standalone::start(&mut command, dir.path()).await;
    let mut client = W::connect_to(&node.address).await.expect("connect");
    create_all(&mut client, 0..1).await;
    let mut leaked = Vec::new();
    for _ in 0..FILES {
        leaked.push(TcpStream::connect(&node.address).await.expect("connect"));
    }
    assert!(node.logged("too many client").await.contains("ulimit"));
    // The log needs new segment files for these.
    for key in 1..=10 {
        let created = client.create(key, vec![7; 1 << 20]).await;
        created.expect("acknowledged");
    }
    drop(leaked);
    let mut client = W::connect_to(&node.address).await.expect("connect");
    create_all(&mut client, 11..12).await;
}

#[tokio::test]
async fn empty_variables_are_unset_and_ignored_ones_are_named() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(binary());
    command.envs([("STANDBY_QUOTA_BACKEND_BYTES", ""), ("STANDBY_CONFIG", "")]);
    command.envs([("STANDBY_MAX_TXN_OP", "1"), ("ETCD_NAME", "a")]);
    let mut node = Standalone::start(&mut command, dir.path()).await;
    for name in ["STANDBY_MAX_TXN_OP ", "ETCD_NAME "] {
        assert!(node.logged(name).await.contains("WARN"));
    }
}

fn is_no_space(error: &etcd_client::Error) -> bool {
    error.to_string().contains("database space exceeded")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn report_names_memory_as_the_cause_of_refused_writes() {
    let cluster = start_with::<Client>(2, &[SMALL_SEGMENTS, "--memory-limit=128Mi"]).await;
    let mut kv = client::<Client>(&cluster, 0).await;
    for n in 0..40 {
        if let Err(error) = kv.put(vec![n; 1 << 20], "", None).await {
            assert!(is_no_space(&error), "{error}");
            break;
        }
        let report = cluster.fresh_report(0).await.expect("the node reports");
        assert!(!report.memory_full || n >= 31, "{n}");
    }
    let full = cluster.wait(0, "full memory", |report| report.memory_full);
    full.await.expect("the node reports it");
    let report = cluster.fresh_report(0).await.expect("the node reports");
    assert_eq!(report.memory_limit_bytes, 128 << 20);
    assert_eq!(report.memory_state_bytes >> 20, 32);
    assert!(report.quota_reached && !report.disk_full);
    let sized = cluster.wait(0, "the data's size", |report| report.data_bytes > 1);
    sized.await.expect("the node reports it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_node_reports_the_size_of_its_blobs() {
    let mut cluster = start_with::<Zeo>(2, &[SMALL_SEGMENTS]).await;
    let empty = cluster.wait(1, "a measurement", |report| report.blob_bytes.is_some());
    empty.await.expect("the node measures at its start");
    let before = cluster
        .fresh_report(1)
        .await
        .expect("the node reports")
        .blob_bytes;
    commit_blobs(&cluster).await;
    catch_up(&cluster, 1).await;
    shut_down(&mut cluster, 1);
    cluster.start_node(1).await.expect("restart");
    let grown = cluster.wait(1, "more blobs", |report| report.blob_bytes > before);
    grown.await.expect("the blobs count");
}

/// Puts 32-byte keys with 16-byte values until they are refused. Returns how many were stored.
async fn fill(kv: &mut Client, prefix: char) -> i64 {
    for first in (0..2_400_000).step_by(1_000) {
        let put = |n| TxnOp::put(format!("{prefix}{n:031}"), [7; 16], None);
        let puts: Vec<TxnOp> = (first..first + 1_000).map(put).collect();
        if let Err(error) = kv.txn(Txn::new().and_then(puts)).await {
            assert!(is_no_space(&error), "{error}");
            return first;
        }
    }
    panic!("no put was refused");
}

async fn count(kv: &mut Client) -> i64 {
    let options = GetOptions::new().with_all_keys().with_limit(10_000);
    kv.get("", Some(options)).await.expect("readable").count()
}

#[tokio::test]
#[ignore = "writes about two million keys"]
async fn small_puts_stay_within_the_memory_limit_also_after_a_restart() {
    const LIMIT_MIB: u64 = 256;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let start = async || {
        let mut command = Command::new(binary());
        command.arg(format!("--memory-limit={LIMIT_MIB}Mi"));
        let node = Standalone::start(command.arg("--max-txn-ops=1000"), dir.path()).await;
        let kv = Client::connect_to(&node.address).await.expect("connect");
        (node, kv)
    };
    let assert_within = |node: &Standalone, step: &str| {
        let peak_mib = node.peak_mib();
        eprintln!("{step}: {peak_mib} MiB");
        assert!(peak_mib < LIMIT_MIB, "{step}: {peak_mib} MiB");
    };
    let (node, mut kv) = start().await;
    let stored = fill(&mut kv, 'a').await;
    assert_eq!(count(&mut kv).await, stored);
    assert_within(&node, &format!("{stored} keys"));
    drop(node);

    let (mut node, mut kv) = start().await;
    assert_eq!(count(&mut kv).await, stored);
    assert_within(&node, "restarted");
    // On a slow machine the request times out, but takes effect.
    let _ = kv
        .delete("a", Some(DeleteOptions::new().with_prefix()))
        .await;
    node.logged("share of the memory limit").await;
    let revision = loop {
        let options = GetOptions::new().with_all_keys().with_count_only();
        if let Ok(read) = kv.get("", Some(options)).await {
            assert_eq!(read.count(), 0);
            break read.header().expect("a header").revision();
        }
        assert_within(&node, "deleting");
    };
    let physical = CompactionOptions::new().with_physical();
    kv.compact(revision, Some(physical)).await.expect("compact");
    kv.put("b", "", None).await.expect("acknowledged");
    assert_within(&node, "deleted and compacted");
    // Writes resume as the deleted keys are freed.
    let begin = Instant::now();
    for prefix in ('b'..='z').cycle() {
        if count(&mut kv).await > stored * 9 / 10 {
            break;
        }
        assert!(begin.elapsed() < TIMEOUT, "the memory was not freed");
        fill(&mut kv, prefix).await;
    }
    assert_within(&node, "filled again");
}

#[tokio::test]
async fn a_transaction_that_would_fill_the_memory_once_decoded_is_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(binary());
    let node = Standalone::start(command.arg("--memory-limit=128Mi"), dir.path()).await;
    let mut kv = Client::connect_to(&node.address).await.expect("connect");
    // etcd's rule allows these widths at each level.
    let nested = |width| {
        let wrap = |op, _| TxnOp::txn(Txn::new().and_then(vec![op; width]));
        Txn::new().and_then([(0..3).fold(TxnOp::txn(Txn::new()), wrap)])
    };
    kv.txn(nested(20)).await.expect("8,421 operations");
    let refused = kv.txn(nested(40)).await.expect_err("65,641 operations");
    assert!(refused.to_string().contains("too many operations"));
}

#[tokio::test]
#[ignore = "writes more than the memory limit"]
async fn deleting_a_large_watched_range_stays_within_the_memory_limit() {
    const LIMIT_MIB: u64 = 256;
    const KEYS: usize = 1_500;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(binary());
    let node = Standalone::start(
        command.arg(format!("--memory-limit={LIMIT_MIB}Mi")),
        dir.path(),
    )
    .await;
    let mut kv = Client::connect_to(&node.address).await.expect("connect");
    for n in 0..KEYS {
        kv.put(format!("a{n}"), vec![7; 256 << 10], None)
            .await
            .expect("acknowledged");
    }
    let (plain, mut streams) = (WatchOptions::new().with_prefix(), Vec::new());
    for options in std::iter::repeat_n(plain.clone().with_prev_key(), 8).chain([plain]) {
        let mut stream = kv.watch("a", Some(options)).await.expect("watch");
        assert!(
            stream
                .message()
                .await
                .expect("open")
                .expect("a response")
                .created()
        );
        streams.push(stream);
    }
    let all = DeleteOptions::new().with_prefix();
    let refused = kv
        .delete("a", Some(all.clone().with_prev_key()))
        .await
        .map(drop);
    assert!(
        refused
            .expect_err("too large")
            .to_string()
            .contains("free memory")
    );
    kv.delete("a", Some(all)).await.expect("acknowledged");
    for (at, stream) in streams.iter_mut().enumerate() {
        let response = stream.message().await.expect("open").expect("a response");
        let expected = if at < 8 { (true, 0) } else { (false, KEYS) };
        assert_eq!(
            (response.compact_revision() > 0, response.events().len()),
            expected
        );
    }
    eprintln!("peak: {} MiB", node.peak_mib());
    assert!(node.peak_mib() < LIMIT_MIB);
}
