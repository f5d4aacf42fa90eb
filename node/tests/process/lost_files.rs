//! Applies each kind of damage to each file of a killed only copy. The node must then have every
//! acknowledged write, or refuse. After a refusal, `repair` must say what is wrong, and may lose data
//! only if it has asked for an approval.
//!
//! The files are listed from the volume, so a new kind is covered without a change here.
//! [`generated`] combines several damages, on volumes with seeded histories.

mod damage;
mod etcd_history;
mod generated;
mod history;
mod model;
mod zeo_history;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use standby_core::Position;
use standby_store::log::Log;
use standby_testkit::Polling;
use standby_zeo_protocol::{Oid, Tid};
use tokio::process::Child;

use crate::repair::repair_standalone;
use crate::support::{SMALL_SEGMENTS, binary};
use crate::workload::{Workload, Zeo};

/// The keys below this are written in the first run, and fill several log segments.
const FIRST_KEYS: u64 = 40;
/// The keys from here on are written after the older copy of the volume is taken.
const OLDER_KEYS: u64 = 44;
const KEYS: u64 = 48;
const VALUE_BYTES: usize = 256 << 10;
const SHORT_LOG: &str = "--log-retain-bytes=1048576";
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A sample takes every so many trials. It has no divisor in common with the number of damages.
const SAMPLE_STEP: usize = 19;

fn value(key: u64) -> Vec<u8> {
    let mut bytes = format!("<{key}>").into_bytes();
    bytes.resize(if key < FIRST_KEYS { VALUE_BYTES } else { 100 }, b'.');
    bytes
}

/// A client that stores some values in the interface's other kind of file.
trait Contents: Workload {
    async fn put(&mut self, key: u64) -> anyhow::Result<()> {
        self.create(key, value(key)).await
    }

    async fn fetch(&mut self, key: u64) -> anyhow::Result<Option<Vec<u8>>> {
        self.read(key).await
    }
}

impl Contents for etcd_client::Client {}

/// One blob is in a checkpoint, and one only in the log.
const BLOB_KEYS: [u64; 2] = [1, KEYS - 1];

impl Contents for Zeo {
    async fn put(&mut self, key: u64) -> anyhow::Result<()> {
        if !BLOB_KEYS.contains(&key) {
            return self.create(key, value(key)).await;
        }
        let id = self.0.begin();
        let record = (Oid(key), Tid::ZERO, &b"record"[..]);
        self.0.store_blob(id, record, &value(key)[..]).await?;
        self.0.vote(id).await?;
        self.0.finish(id).await?;
        Ok(())
    }

    async fn fetch(&mut self, key: u64) -> anyhow::Result<Option<Vec<u8>>> {
        let record = self.read(key).await?;
        if record.is_none() || !BLOB_KEYS.contains(&key) {
            return Ok(record);
        }
        let revision = self.0.load_before(Oid(key), Tid::MAX).await?;
        let tid = revision.expect("it was just read").start;
        let mut blob = Vec::new();
        self.0.load_blob(Oid(key), tid, &mut blob).await?;
        Ok(Some(blob))
    }
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    Lost,
    Cut,
    Zeroed,
    Stale,
}

impl Damage {
    const ALL: [Self; 4] = [Self::Lost, Self::Cut, Self::Zeroed, Self::Stale];

    /// What `file` holds after the damage, or `None` if it is gone.
    fn contents(self, file: &Path, older: &Path) -> Option<Vec<u8>> {
        let mut bytes = fs::read(file).expect("read the file");
        match self {
            Self::Lost => return None,
            // Files are preallocated, so only the part before the trailing zeros counts.
            Self::Cut => bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2),
            Self::Zeroed => bytes.fill(0),
            Self::Stale => bytes = fs::read(older).unwrap_or(bytes),
        }
        Some(bytes)
    }
}

/// What a start on a volume leads to.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    AllData,
    /// The node exits, or answers with an error.
    Refusal(String),
    /// The node answers for this key as if it had another value or none.
    Wrong(u64),
}

/// A standalone node's directory, with the flags that choose its layout.
struct Volume {
    data: PathBuf,
    flags: &'static [&'static str],
    /// The flags that `repair` gets too.
    shared_flags: Vec<String>,
}

impl Volume {
    fn new(data: PathBuf, flags: &'static [&'static str]) -> Self {
        Self {
            data,
            flags,
            shared_flags: Vec::new(),
        }
    }

    fn copy(&self, name: &str) -> Self {
        let data = self.data.with_file_name(name);
        if data.exists() {
            fs::remove_dir_all(&data).expect("remove the earlier copy");
        }
        let mut copy = Command::new("cp");
        copy.args(["-a", "--sparse=always"])
            .args([&self.data, &data]);
        assert!(copy.status().expect("run cp").success());
        Self {
            data,
            flags: self.flags,
            shared_flags: self.shared_flags.clone(),
        }
    }

    /// Returns the node and a client once it answers, or else its last words.
    async fn start<W: Workload>(&self) -> Result<(Child, W), String> {
        self.start_with(W::connect_to).await
    }

    async fn start_with<W: Workload>(
        &self,
        connect: impl AsyncFn(&str) -> anyhow::Result<W>,
    ) -> Result<(Child, W), String> {
        let address = format!(
            "127.0.0.1:{}",
            standby_testkit::free_port().expect("a port")
        );
        let log = self.data.with_extension("log");
        let mut command = tokio::process::Command::new(binary());
        command.args(["--standalone", SMALL_SEGMENTS, W::INTERFACE.flag()]);
        command
            .args(self.flags)
            .args(&self.shared_flags)
            .args(["--client-listen", &address, "--data-dir"])
            .arg(&self.data);
        command
            .stdout(Stdio::null())
            .stderr(fs::File::create(&log).expect("create the log"));
        let mut node = command.kill_on_drop(true).spawn().expect("start");
        let read_log = || fs::read_to_string(&log).expect("read the log");
        let outcome =
            Polling::new(START_TIMEOUT, 10).find("the node to serve or exit", async || {
                if node.try_wait()?.is_some() {
                    let error = read_log().lines().last().unwrap_or_default().to_owned();
                    return Ok(Some(Err(error)));
                }
                // A read of a key that was never written does not meet damaged values.
                if let Ok(mut client) = connect(&address).await
                    && client.read(KEYS).await.is_ok()
                {
                    return Ok(Some(Ok(client)));
                }
                Ok(None)
            });
        let client = outcome
            .await
            .unwrap_or_else(|error| panic!("{error}: {}", read_log()))?;
        Ok((node, client))
    }

    async fn write<W: Contents>(&self, keys: std::ops::Range<u64>) -> Child {
        let (node, mut client) = self.start::<W>().await.expect("the node serves");
        for key in keys {
            client.put(key).await.expect("acknowledged");
        }
        node
    }

    async fn outcome<W: Contents>(&self) -> Outcome {
        let (mut node, mut client) = match self.start::<W>().await {
            Ok(started) => started,
            Err(last_words) => return Outcome::Refusal(last_words),
        };
        let mut outcome = Outcome::AllData;
        for key in 0..KEYS {
            match client.fetch(key).await {
                Ok(found) if found == Some(value(key)) => {}
                Ok(_) => {
                    outcome = Outcome::Wrong(key);
                    break;
                }
                Err(error) => outcome = Outcome::Refusal(format!("{error:#}")),
            }
        }
        node.kill().await.expect("end the node");
        outcome
    }

    /// Runs `repair`, and follows its advice for a blob directory that is lost.
    fn repair_with(&self, approvals: &[&str]) -> Result<String, String> {
        let shared = self.shared_flags.iter().map(String::as_str);
        let flags: Vec<_> = shared.chain(approvals.iter().copied()).collect();
        let report = repair_standalone(&self.data, &flags);
        let missing = report.as_ref().err().and_then(|refusal| {
            let (_, rest) = refusal.split_once("the blob directory ")?;
            Some(rest.split_once(" does not exist")?.0)
        });
        let Some(missing) = missing else {
            return report;
        };
        fs::create_dir(missing).expect("create the blob directory");
        repair_standalone(&self.data, &flags)
    }

    /// Repeats `repair` with the approvals that it asks for. Also returns whether it asked.
    fn repair(&self) -> (Result<String, String>, bool) {
        let approvals = ["--accept-data-loss", "--accept-auth-off"];
        let asked = match self.repair_with(&[]) {
            Err(refusal) if refusal.contains(approvals[0]) => refusal,
            report => return (report, false),
        };
        let count = 1 + usize::from(asked.contains(approvals[1]));
        (self.repair_with(&approvals[..count]), true)
    }

    async fn check<W: Contents>(&self) -> Result<(), String> {
        let refusal = match self.outcome::<W>().await {
            Outcome::AllData => return Ok(()),
            Outcome::Wrong(key) => return Err(format!("key {key} is wrong, without an error")),
            Outcome::Refusal(refusal) => refusal,
        };
        let (report, has_asked) = self.repair();
        let is_reported = match &report {
            Err(error) => error.contains("damaged or lost"),
            Ok(report) => match self.outcome::<W>().await {
                Outcome::AllData => true,
                Outcome::Wrong(_) => has_asked,
                Outcome::Refusal(_) => report.contains("cannot be salvaged"),
            },
        };
        let failure = || format!("the node says: {refusal}\n  repair says: {report:?}");
        is_reported.then_some(()).ok_or_else(failure)
    }
}

/// The files below `root`, relative to it.
fn list_files(root: &Path, dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(root.join(dir)).expect("list") {
        let path = dir.join(entry.expect("list").file_name());
        if root.join(&path).is_dir() {
            list_files(root, &path, files);
        } else {
            files.push(path);
        }
    }
}

/// Returns a killed volume whose log cannot rebuild its state, and an older copy of it.
async fn killed_volume<W: Contents>(volume: Volume) -> (Volume, Volume) {
    let mut node = volume.write::<W>(0..FIRST_KEYS).await;
    let released = Polling::new(START_TIMEOUT, 200).until("a released log", async || {
        Log::inspect(&volume.data.join("log")).is_ok_and(|log| log.base != Position::START)
    });
    released.await.expect("the log is released");
    node.kill().await.expect("end the node");
    volume
        .write::<W>(FIRST_KEYS..OLDER_KEYS)
        .await
        .kill()
        .await
        .expect("end the node");
    let older = volume.copy("older");
    volume
        .write::<W>(OLDER_KEYS..KEYS)
        .await
        .kill()
        .await
        .expect("end the node");
    (volume, older)
}

/// Runs every `step`th trial, and always those of the newest log segment, whose loss is hardest to see.
async fn run_matrix<W: Contents>(flags: &'static [&'static str], step: usize) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let (volume, older) = killed_volume::<W>(Volume::new(data, flags)).await;
    let mut files = Vec::new();
    list_files(&volume.data, Path::new(""), &mut files);
    files.sort();
    let newest_segment = files
        .iter()
        .rfind(|file| file.extension().is_some_and(|kind| kind == "segment"));
    let trials = files
        .iter()
        .flat_map(|file| Damage::ALL.map(|damage| (file, damage)));
    let mut failures = Vec::new();
    let mut count = 0;
    for (number, (file, damage)) in trials.enumerate() {
        if number % step != 0 && Some(file) != newest_segment {
            continue;
        }
        let original = volume.data.join(file);
        let contents = damage.contents(&original, &older.data.join(file));
        if contents == fs::read(&original).ok() {
            continue;
        }
        let damaged = volume.copy("damaged");
        let path = damaged.data.join(file);
        contents
            .map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
            .expect("damage the file");
        count += 1;
        if let Err(failure) = damaged.check::<W>().await {
            failures.push(format!("{} {damage:?}: {failure}", file.display()));
        }
    }
    eprintln!("{count} trials on {} files", files.len());
    assert!(
        count >= Damage::ALL.len() && failures.is_empty(),
        "{}",
        failures.join("\n")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_running_node_names_that_cause_and_the_advised_copy_starts() {
    type Etcd = etcd_client::Client;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let volume = Volume::new(data, &[]);
    let mut node = volume.write::<Etcd>(OLDER_KEYS..KEYS - 1).await;
    node.kill().await.expect("end the node");
    // `cp` and `tar` may read the log's segment before a write, and its sync mark after it.
    let torn = volume.copy("torn");
    let mut node = volume.write::<Etcd>(KEYS - 1..KEYS).await;
    node.kill().await.expect("end the node");
    let [from, to] = [&volume, &torn].map(|volume| volume.data.join("log/.synced"));
    fs::copy(from, to).expect("copy the sync mark");
    let refusal = torn.start::<Etcd>().await.err().expect("it is refused");
    assert!(
        refusal.contains("while the node ran") && refusal.contains("stop the node and copy it"),
        "{refusal}"
    );

    let started = volume.copy("whole").start::<Etcd>().await;
    let (_node, mut client) = started.expect("the copy starts");
    let last = client.fetch(KEYS - 1).await.expect("readable");
    assert_eq!(last, Some(value(KEYS - 1)));
}

macro_rules! matrix {
    ($($name:ident: $client:ty, $flags:expr;)+) => {$(
        mod $name {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn sample() {
                run_matrix::<$client>($flags, SAMPLE_STEP).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "starts hundreds of nodes; part of the full tier"]
            async fn every_file() {
                run_matrix::<$client>($flags, 1).await;
            }
        }
    )+};
}

matrix! {
    etcd_segments: etcd_client::Client, &[SHORT_LOG];
    zeo: Zeo, &[SHORT_LOG];
}
