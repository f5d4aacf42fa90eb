//! A node within its limits on open files and memory, and the environment that it starts in.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::{Client, CompactionOptions, DeleteOptions, GetOptions, Txn, TxnOp, WatchOptions};
use standby_testkit::{Cgroup, Interface, Polling, RealEtcd, http};
use standby_zeo_protocol::{Oid, Tid};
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
        let mut log = String::new();
        let found = Polling::new(TIMEOUT, 20).find("a line in the log", async || {
            log = std::fs::read_to_string(self.log.path())?;
            let is_wanted = |line: &&str| line.contains(text) && line.ends_with('}');
            if let Some(line) = log.lines().find(is_wanted) {
                return Ok(Some(line.to_owned()));
            }
            anyhow::ensure!(self.process.try_wait()?.is_none(), "the node exited");
            Ok(None)
        });
        found
            .await
            .unwrap_or_else(|error| panic!("{text}: {error}: {log}"))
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
    let plain = WatchOptions::new().with_prefix();
    let mut streams = Vec::new();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes 1 GiB to a node and to etcd"]
async fn a_listing_of_eight_times_the_memory_limit_equals_etcds() {
    const KEYS: usize = 2_048;
    const VALUE_BYTES: usize = 512 << 10;
    let group = Cgroup::with_memory(128 << 20).expect("a cgroup");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = group.command(binary());
    command.args(["--memory-limit=128Mi", "--quota-backend-bytes=4294967296"]);
    let node = Standalone::start(&mut command, dir.path()).await;
    let etcd = RealEtcd::start_unsynced(|_, _| {})
        .await
        .expect("start etcd");
    let mut ours = Client::connect_to(&node.address).await.expect("connect");
    let mut theirs = etcd.client().await.expect("connect");
    let listers =
        [&ours, &theirs].map(|client| client.kv_client().max_decoding_message_size(usize::MAX));
    let [mut our_lister, mut their_lister] = listers;
    let mut put_both = async |number: usize, value_bytes: usize| {
        let key = format!("k{:04}", number * 997 % KEYS);
        let value = vec![number.to_le_bytes()[0]; value_bytes];
        theirs.put(&*key, &*value, None).await.expect("put");
        let put = ours.put(key, value, None).await.expect("put");
        let revision = put.header().expect("a header").revision();
        if value_bytes < VALUE_BYTES && number.is_multiple_of(20) {
            let physical = CompactionOptions::new().with_physical();
            ours.compact(revision, Some(physical))
                .await
                .expect("compact");
        }
        revision
    };
    for number in 0..KEYS {
        put_both(number, VALUE_BYTES).await;
    }

    let everything = GetOptions::new().with_prefix();
    let options = everything.clone();
    let listing = tokio::spawn(async move { our_lister.get("k", Some(options)).await });
    let mut writes = 0;
    let mut last_revision = 0;
    while !listing.is_finished() {
        writes += 1;
        last_revision = put_both(writes, 100).await;
    }
    let found = listing
        .await
        .expect("no panic")
        .expect("the listing is served");
    let revision = found.header().expect("a header").revision();
    assert!(
        last_revision > revision + 20,
        "no compaction ran beside the listing"
    );
    let expected = their_lister
        .get("k", Some(everything.with_revision(revision)))
        .await;
    let expected = expected.expect("etcd serves it");
    let fields =
        |kv: &etcd_client::KeyValue| (kv.create_revision(), kv.mod_revision(), kv.version());
    assert_eq!(
        (found.kvs().len(), found.count(), found.more()),
        (KEYS, expected.count(), false)
    );
    for (ours, theirs) in found.kvs().iter().zip(expected.kvs()) {
        assert_eq!((ours.key(), fields(ours)), (theirs.key(), fields(theirs)));
        assert!(ours.value() == theirs.value());
    }
    eprintln!("{writes} writes beside it; peak: {} MiB", node.peak_mib());
    assert_eq!(group.oom_kills().expect("a count"), 0);
}

/// The kernel's timeout for a silent peer would also end a client whose receive buffer stays full.
#[tokio::test]
async fn a_suspended_zeo_client_goes_on_with_its_pending_replies() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(binary());
    command.args(["--interface=zeo", "--memory-limit=256Mi"]);
    let node = Standalone::start(&mut command, dir.path()).await;
    let Zeo(mut client) = Zeo::connect_to(&node.address).await.expect("connect");
    let oid = Oid(1);
    let record = vec![7; 1 << 20];
    let committed = client.commit(&[(oid, Tid::ZERO, &record)]).await;
    committed.expect("acknowledged");
    let load = |_| client.request("loadBefore", (oid, Tid::MAX));
    let pending: Vec<_> = (0..32).map(load).collect();
    client.flush().await.expect("sent");
    // This is the suspension itself. It outlasts the 15 s that a client in a transaction may take.
    tokio::time::sleep(Duration::from_secs(18)).await;
    for request in pending {
        client.reply(request).await.expect("a reply");
    }
}

#[tokio::test]
async fn a_node_works_and_stops_whatever_becomes_of_standard_error() {
    for is_closed in [false, true] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let address = format!(
            "127.0.0.1:{}",
            standby_testkit::free_port().expect("a port")
        );
        let mut command = tokio::process::Command::new(binary());
        command.args([
            "--standalone",
            "--log-level=trace",
            SMALL_SEGMENTS,
            "--client-listen",
            &address,
        ]);
        command
            .arg("--data-dir")
            .arg(dir.path())
            .stderr(Stdio::piped());
        let mut node = command.kill_on_drop(true).spawn().expect("start");
        let _unread = node.stderr.take().filter(|_| !is_closed);
        let work = async {
            let listens = async || TcpStream::connect(&address).await.is_ok();
            let opened = Polling::new(Duration::from_mins(1), 20).until("the client port", listens);
            opened.await.expect("the node starts");
            let mut client = Client::connect_to(&address).await.expect("connect");
            while metric(&address, "standby_node_log_dropped_total").await == "0" {
                let put = client.put("key", "value", None).await.expect("put");
                let revision = put.header().expect("a header").revision();
                let physical = CompactionOptions::new().with_physical();
                client
                    .compact(revision, Some(physical))
                    .await
                    .expect("compact");
            }
            let pid = node
                .id()
                .and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()));
            let signal = rustix::process::Signal::TERM;
            rustix::process::kill_process(pid.expect("it runs"), signal).expect("signal");
            node.wait().await.expect("it exits")
        };
        let exit = tokio::time::timeout(Duration::from_mins(1), work).await;
        assert!(
            exit.expect("nothing hangs").success(),
            "closed: {is_closed}"
        );
    }
}

/// The value of a metric without labels.
async fn metric(address: &str, name: &str) -> String {
    let page = http::get(address, "/metrics").await.expect("a response");
    let value = page.lines().find_map(|line| line.strip_prefix(name));
    value.expect("the metric exists").trim().to_owned()
}
