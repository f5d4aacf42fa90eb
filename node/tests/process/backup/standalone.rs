//! A standalone node and its archiver, each with a wall clock of its own.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use standby_archive::{Archive, Catalog, Store, StoreOptions};
use standby_node::replication::unix_ms;
use standby_testkit::free_port;
use tokio::process::{Child, Command};

use super::bucket::{Bucket, eventually};
use crate::support::{SMALL_SEGMENTS, binary};
use crate::workload::Workload;

pub struct Standalone {
    pub bucket: Bucket,
    address: String,
    feed: String,
}

fn libfaketime() -> PathBuf {
    let dirs = fs::read_dir("/usr/lib")
        .expect("listed")
        .flatten()
        .map(|entry| entry.path());
    let dirs = dirs.chain(["/usr/lib".into(), "/usr/lib64".into()]);
    let mut paths = dirs.map(|dir| dir.join("faketime/libfaketimeMT.so.1"));
    paths
        .find(|path| path.exists())
        .expect("clock steps need libfaketime")
}

/// Stops a process cleanly.
pub async fn terminate(mut child: Child) {
    let pid = Pid::from_raw(child.id().expect("running").cast_signed());
    kill_process(pid.expect("a process ID"), Signal::TERM).expect("send the signal");
    assert!(child.wait().await.expect("it exits").success());
}

impl Standalone {
    pub fn new() -> Self {
        let [address, feed] =
            [(); 2].map(|()| format!("127.0.0.1:{}", free_port().expect("a port")));
        Self {
            bucket: Bucket::new(),
            address,
            feed,
        }
    }

    /// Another node and archiver, which write to the same URL.
    pub fn beside(&self) -> Self {
        let mut other = Self::new();
        other.bucket.flags.clone_from(&self.bucket.flags);
        other
    }

    /// Offsets the clock of `node` or `archiver`. The first call must precede the process's start.
    pub fn set_clock(&self, name: &str, offset: &str) {
        let next = self.bucket.scratch("next.clock");
        fs::write(&next, offset).expect("write");
        fs::rename(&next, self.bucket.scratch(&format!("{name}.clock"))).expect("rename");
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(binary());
        let clock = self.bucket.scratch(&format!("{name}.clock"));
        if clock.exists() {
            let switches = [
                "FAKETIME_NO_CACHE",
                "FAKETIME_DONT_FAKE_MONOTONIC",
                "NO_FAKE_STAT",
            ];
            command.envs([
                ("LD_PRELOAD", libfaketime()),
                ("FAKETIME_TIMESTAMP_FILE", clock),
            ]);
            command.envs(switches.map(|name| (name, "1")));
        }
        let log = File::create(self.bucket.scratch(&format!("{name}.log"))).expect("a file");
        command.stdout(Stdio::null()).stderr(log).kill_on_drop(true);
        command
    }

    /// Starts the node on a directory next to the bucket, and connects to it.
    pub async fn node<W: Workload>(&self, dir: &str) -> (Child, W) {
        let mut command = self.command("node");
        command.args(["--standalone", SMALL_SEGMENTS, W::INTERFACE.flag()]);
        command.args([
            "--client-listen",
            &self.address,
            "--feed-listen",
            &self.feed,
        ]);
        let node = command
            .arg("--data-dir")
            .arg(self.bucket.scratch(dir))
            .spawn();
        let connect = async || {
            let mut client = W::connect_to(&self.address).await.ok()?;
            client.read(0).await.ok().map(|_| client)
        };
        (node.expect("start"), eventually("the node", connect).await)
    }

    /// Starts the archiver, without naming the interface.
    pub fn archiver(&self, flags: &[&str]) -> Child {
        let mut command = self.command("archiver");
        command
            .args(["archive", "--source", &self.feed])
            .args(&self.bucket.flags);
        command.args(flags).spawn().expect("start")
    }

    /// How often the last archiver has logged `text`.
    pub fn logged(&self, text: &str) -> usize {
        let log = fs::read_to_string(self.bucket.scratch("archiver.log"));
        log.expect("read").matches(text).count()
    }

    pub async fn wait_logged(&self, text: &str, count: usize) {
        eventually(text, async || (self.logged(text) >= count).then_some(())).await;
    }

    pub async fn catalog(&self) -> Catalog {
        let url = Some(self.bucket.scratch("bucket").display().to_string());
        let store = Store::open(&StoreOptions {
            url,
            ..StoreOptions::default()
        })
        .expect("a directory");
        let id = async || {
            standby_archive::clusters(&store, None)
                .await
                .expect("listed")
                .intact
                .pop()
        };
        let (id, _) = eventually("the archive", id).await;
        Archive::new(store, &id).catalog().await.expect("listed")
    }

    /// Waits until the archive reaches a time after all writes so far, and returns it as a flag.
    pub async fn settle(&self) -> String {
        let time = unix_ms() + standby_core::CLOCK_EVERY_MS;
        let reached = async || {
            let range = self.catalog().await.ranges().pop();
            range.filter(|range| (time..=unix_ms()).contains(&range.until_ms))
        };
        eventually("a current archive", reached).await;
        format!("--time={}", standby_archive::rfc3339(time))
    }
}
