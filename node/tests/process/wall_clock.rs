//! etcd's automatic compaction and leases while the node's wall clock steps, or its process pauses.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, PutOptions};
use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, Signal, kill_process};
use standby_testkit::{Polling, connect, free_port};
use tokio::process::{Child, Command};

use crate::support::{SMALL_SEGMENTS, binary};

const TIMEOUT: Duration = Duration::from_mins(2);

fn libfaketime() -> PathBuf {
    let dirs = fs::read_dir("/usr/lib").expect("list").flatten();
    let mut paths = dirs.map(|dir| dir.path().join("faketime/libfaketimeMT.so.1"));
    paths
        .find(|path| path.exists())
        .expect("this test needs libfaketime")
}

fn set_clock(dir: &Path, offset_hours: i64) {
    fs::write(dir.join("next"), format!("{offset_hours:+}h")).expect("write");
    fs::rename(dir.join("next"), dir.join("clock")).expect("rename");
}

async fn wait_until(what: &str, holds: impl AsyncFnMut() -> bool) {
    Polling::new(TIMEOUT, 20)
        .until(what, holds)
        .await
        .expect(what);
}

async fn start(dir: &Path, retention: &str) -> (Child, Client) {
    let address = format!("127.0.0.1:{}", free_port().expect("a port"));
    let log = File::create(dir.join(format!("{retention}.log"))).expect("create");
    let child = Command::new(binary())
        .args(["--standalone", SMALL_SEGMENTS, "--client-listen", &address])
        .args(["--auto-compaction-retention", retention, "--data-dir"])
        .arg(dir.join(retention))
        .env("LD_PRELOAD", libfaketime())
        .env("FAKETIME_TIMESTAMP_FILE", dir.join("clock"))
        .envs([
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ])
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .expect("start");
    let url = format!("http://{address}");
    wait_until("the node serves", async || match connect(&url).await {
        Some(mut client) => client.get("a", None).await.is_ok(),
        None => false,
    })
    .await;
    (child, connect(&url).await.expect("connect"))
}

/// Writes a leased key twice, and returns how to read its first version.
async fn write(client: &mut Client, ttl_s: i64) -> GetOptions {
    let first = client.put("key", "old", None).await.expect("put");
    let lease = client.lease_grant(ttl_s, None).await.expect("granted");
    let leased = Some(PutOptions::new().with_lease(lease.id()));
    client.put("key", "new", leased).await.expect("put");
    GetOptions::new().with_revision(first.header().expect("a header").revision())
}

/// The node with the short periods also shows that the other one had the time to go wrong.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_step_neither_hastens_nor_stops_compaction_and_lease_expiry() {
    let dir = tempfile::tempdir().expect("a directory");
    set_clock(dir.path(), 0);
    let (_long, mut long) = start(dir.path(), "1h").await;
    let (_short, mut short) = start(dir.path(), "1s").await;
    let kept = write(&mut long, 3_600).await;
    for offset_hours in [100_000, -100_000] {
        let old = write(&mut short, 2).await;
        set_clock(dir.path(), offset_hours);
        wait_until(
            "the lease expires and the history is compacted",
            async || {
                long.put("other", "", None).await.expect("put");
                let past = short.get("key", Some(old.clone())).await;
                past.is_err_and(|error| error.to_string().contains("compacted"))
                    && short.get("key", None).await.expect("read").count() == 0
            },
        )
        .await;
        wait_until("a compaction is logged with the wrong date", async || {
            short.put("other", "", None).await.expect("put");
            let now = Timestamp::now() + SignedDuration::from_hours(offset_hours);
            let date = now.strftime("%F").to_string();
            let output = fs::read_to_string(dir.path().join("1s.log")).expect("read");
            output
                .lines()
                .any(|line| line.contains(&date) && line.contains("compacted history"))
        })
        .await;
        for options in [None, Some(kept.clone())] {
            assert_eq!(long.get("key", options).await.expect("kept").count(), 1);
        }
    }
}

/// The samples that were missed must not be taken all at once, as if time had passed between them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_written_after_a_pause_of_the_process_is_kept_for_the_retention() {
    let dir = tempfile::tempdir().expect("a directory");
    set_clock(dir.path(), 0);
    let (node, mut client) = start(dir.path(), "1s").await;
    let pid = node.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let signal = |signal| kill_process(pid.expect("running"), signal).expect("signal");
    let mut write_until_compacted = async || {
        let first = client.put("key", "", None).await.expect("put");
        let first = GetOptions::new().with_revision(first.header().expect("a header").revision());
        wait_until("a compaction", async || {
            client.put("key", "", None).await.expect("put");
            client.get("key", Some(first.clone())).await.is_err()
        })
        .await;
    };
    write_until_compacted().await;
    signal(Signal::STOP);
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let resumed = Instant::now();
    signal(Signal::CONT);
    write_until_compacted().await;
    // Timers may be a few milliseconds late without shifting the next one.
    assert!(
        resumed.elapsed().as_millis() > 900,
        "{:?}",
        resumed.elapsed()
    );
}
