//! `standby-node import` and `export`, with files that ZODB wrote.

mod damaged;
mod etcd_snapshot;
mod late_blobs;
mod old_site;
mod tls;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster, Polling};
use standby_zeo_protocol::datafs::{Magic, Reader, Record, Transaction, Writer};
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::client::Tls;
use standby_zeo_transfer::{Client, ClientOptions};

use crate::support::{start, take_over};
use crate::zeo::client::Zeo;

const BINARY: &str = env!("CARGO_BIN_EXE_standby-node");
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/zeo/transfer/tests/fixtures");

type History = Vec<(Transaction, BTreeMap<Oid, Record>)>;

/// A directory in which the commands run. `fixtures` in it leads to the fixtures.
struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Self {
        let workspace = Self(tempfile::tempdir().expect("a directory"));
        std::os::unix::fs::symlink(FIXTURES, workspace.path("fixtures")).expect("a link");
        workspace
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).current_dir(self.0.path());
        command
    }

    /// The command's output, or its error message.
    fn run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().expect("it starts");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        if output.status.success() {
            Ok(text(output.stdout))
        } else {
            Err(text(output.stderr))
        }
    }

    fn history(&self, name: &str) -> History {
        let mut reader = Reader::new(File::open(self.path(name)).expect("a file")).expect("valid");
        let mut all = Vec::new();
        while let Some(transaction) = reader.next_transaction().expect("valid") {
            let records = std::iter::from_fn(|| reader.next_record().expect("valid"));
            all.push((
                transaction,
                records.map(|record| (record.oid, record)).collect(),
            ));
        }
        all
    }

    fn write(&self, name: &str, history: &[(Transaction, BTreeMap<Oid, Record>)]) {
        let file = File::create_new(self.path(name)).expect("a file");
        let mut writer = Writer::new(file, Magic::Python3);
        for (transaction, records) in history {
            writer.begin(transaction).expect("valid");
            for record in records.values() {
                writer.record(record).expect("valid");
            }
        }
        writer.finish().expect("it is written");
    }
}

/// The blobs in either layout, by the name of their directory and their own.
fn blobs(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("an entry");
        if entry.path().is_dir() {
            found.extend(blobs(&entry.path()));
        } else if entry.file_name() != ".layout" {
            let name = Path::new(directory.file_name().expect("a name")).join(entry.file_name());
            found.insert(name, fs::read(entry.path()).expect("a file"));
        }
    }
    found
}

/// Transactions of up to 40 records, and one of 1,500 that is larger than a log entry.
fn generated(transactions: u64) -> History {
    let transaction = |number: u64| {
        let tid = Tid(Tid::from_unix(1e9).0 + number);
        let text = format!("{number:200}");
        let data = format!("capp\nPage\n.V{text}\n.");
        let count = match number {
            7 => 1_500,
            _ if number.is_multiple_of(100) => 40,
            _ => number % 3,
        };
        let record = |oid| {
            (
                oid,
                Record {
                    oid,
                    data: Some(data.clone().into()),
                    data_txn: None,
                },
            )
        };
        (
            Transaction {
                tid,
                ..Transaction::default()
            },
            (0..count).map(Oid).map(record).collect(),
        )
    };
    (1..=transactions).map(transaction).collect()
}

#[test]
fn a_database_survives_an_import_and_an_export() {
    let workspace = Workspace::new();
    for name in ["history", "packed"] {
        let source = format!("fixtures/{name}");
        let import = format!("import {source}/Data.fs --blob-dir {source}/blobs --data-dir {name}");
        assert!(workspace.run(&import).unwrap().contains("and 6 blobs"));
        workspace
            .run(&format!("export {name}.fs --data-dir {name}"))
            .unwrap();
        let original = workspace.history(&format!("{source}/Data.fs"));
        assert_eq!(workspace.history(&format!("{name}.fs")), original);
        let exported = blobs(&workspace.path(&format!("{name}.fs.blobs")));
        assert_eq!(exported, blobs(&workspace.path(&format!("{source}/blobs"))));
    }
    // Without duplicate records, even the offsets are the same.
    let [copy, original] =
        ["history.fs", "fixtures/history/Data.fs"].map(|name| workspace.path(name));
    assert!(fs::read(copy).unwrap() == fs::read(original).unwrap());
}

#[test]
fn an_export_without_blobs_is_imported_with_the_same_flags() {
    let workspace = Workspace::new();
    let history = generated(3);
    workspace.write("Data.fs", &history);
    for line in [
        "import Data.fs --data-dir old",
        "export out/Data.fs --blob-dir out/blobs --data-dir old",
        "import out/Data.fs --blob-dir out/blobs --data-dir new",
        "export copy.fs --data-dir new",
    ] {
        workspace.run(line).unwrap();
    }
    assert_eq!(workspace.history("copy.fs"), history);
    assert!(!workspace.path("copy.fs.blobs").exists());
}

#[test]
fn an_import_continues_only_the_same_history() {
    let workspace = Workspace::new();
    let mut history = generated(6);
    workspace.write("start.fs", &history[..4]);
    workspace.write("all.fs", &history);
    history[3].1.clear();
    workspace.write("other.fs", &history);
    let import = |file| workspace.run(&format!("import {file} --data-dir data"));

    import("start.fs").unwrap();
    assert!(
        import("other.fs")
            .unwrap_err()
            .contains("has another history")
    );
    let resumed = import("all.fs").unwrap();
    assert!(resumed.contains("imported 2 transactions"), "{resumed}");
    assert!(
        resumed.contains("4 transactions were already present"),
        "{resumed}"
    );
    assert!(
        import("start.fs")
            .unwrap_err()
            .contains("has another history")
    );
}

#[test]
fn bad_input_creates_nothing() {
    let workspace = Workspace::new();
    let whole = fs::read(workspace.path("fixtures/history/Data.fs")).unwrap();
    fs::write(workspace.path("cut.fs"), &whole[..whole.len() - 1]).unwrap();
    for (line, cause) in [
        (
            "import cut.fs --blob-dir fixtures/history/blobs --data-dir data",
            "truncated at offset",
        ),
        (
            "import fixtures/history/Data.fs --data-dir data",
            "6 of 6 blobs are missing",
        ),
        ("import cut.fs", "--data-dir"),
        (
            "export new.fs --data-dir data",
            "--data-dir data holds no database",
        ),
        ("export cut.fs --server ./socket", "cut.fs already exists"),
        (
            "export new.fs --server ./socket",
            "cannot connect to ./socket",
        ),
    ] {
        let error = workspace.run(line).unwrap_err();
        assert!(error.contains(cause), "{line}: {error}");
        assert_eq!(workspace.0.path().read_dir().unwrap().count(), 2, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_import_into_a_cluster_resumes_and_reaches_the_standby() {
    let spec = ClusterSpec {
        interface: Interface::Zeo,
        nodes: 2,
        client_tls: &["mutual", "mutual"],
        flags: &["--zeo-encoding=msgpack"],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(Path::new(BINARY), spec)
        .await
        .unwrap();
    let primary = cluster.node(0);
    let standby = cluster.node(1);
    let workspace = Workspace::new();
    let identity = cluster
        .certificates()
        .unwrap()
        .for_node("importer")
        .unwrap();
    std::os::unix::fs::symlink(identity, workspace.path("tls")).unwrap();
    let flags =
        "--tls-ca tls/ca.crt --tls-cert tls/tls.crt --tls-key tls/tls.key --tls-server-name";
    let history = generated(2_000);
    workspace.write("Data.fs", &history);

    let [ca, chain, key] = ["tls/ca.crt", "tls/tls.crt", "tls/tls.key"]
        .map(|name| fs::read(workspace.path(name)).unwrap());
    let tls = Some(Tls::from_pem(&ca, Some((&chain, &key)), standby.name()).unwrap());
    let options = ClientOptions {
        tls,
        ..ClientOptions::read_only()
    };
    let mut observer = Client::connect(standby.read_only_address(), &options)
        .await
        .unwrap();
    let import = format!(
        "import Data.fs --server {} {flags} {}",
        primary.client_address(),
        primary.name()
    );
    let mut first = workspace
        .command(&import)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    observer.next_invalidation().await.unwrap();
    first.kill().unwrap();
    first.wait().unwrap();

    assert!(workspace.run(&import).unwrap().contains("already present"));
    let (last, _) = &history[history.len() - 1];
    let caught_up = Polling::new(Duration::from_secs(20), 10)
        .until("the last transaction", async || {
            observer.last_transaction().await.unwrap() >= last.tid
        });
    caught_up.await.expect("the standby catches up");
    let server = standby.read_only_address();
    workspace
        .run(&format!(
            "export copy.fs --server {server} {flags} {}",
            standby.name()
        ))
        .unwrap();
    assert!(workspace.history("copy.fs") == history);
}

const WITH_BLOBS: &str = "import fixtures/history/Data.fs --blob-dir fixtures/history/blobs";

#[test]
fn a_rerun_refuses_a_target_that_lacks_blobs() {
    let workspace = Workspace::new();
    let run = |line: &str| workspace.run(&format!("{line} --data-dir data"));
    run("import fixtures/history/Data.fs --allow-missing-blobs").unwrap();
    let error = run(WITH_BLOBS).unwrap_err();
    assert!(error.contains("the target lacks 6 blobs"), "{error}");
    let allowed = run(&format!("{WITH_BLOBS} --allow-missing-blobs")).unwrap();
    assert!(allowed.contains("stay missing: 6"), "{allowed}");
    assert!(run("check").unwrap_err().contains("2 problems"));

    for expected in ["and 2 blobs", "and 0 blobs"] {
        let added = run(&format!("{WITH_BLOBS} --add-blobs")).unwrap();
        assert!(added.contains(expected), "{added}");
        assert!(run("check").unwrap().contains("no problems"));
    }
}

#[test]
fn a_rerun_notices_a_blob_of_the_same_size_with_other_contents() {
    let workspace = Workspace::new();
    for (name, mut content) in blobs(&workspace.path("fixtures/history/blobs")) {
        content.fill(0);
        let path = workspace.path("zeroed").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let run = |line: &str| workspace.run(&format!("{line} --data-dir data"));
    run("import fixtures/history/Data.fs --blob-dir zeroed").unwrap();
    let error = run(WITH_BLOBS).unwrap_err();
    assert!(error.contains("its source has other contents"), "{error}");
}

const SECRET: &str = "the text of a form that must be erased";

fn has_secret(directory: &Path) -> bool {
    let grep = Command::new("grep")
        .args(["-rqF", SECRET])
        .arg(directory)
        .status();
    let code = grep.expect("grep runs").code();
    assert!(matches!(code, Some(0 | 1)));
    code == Some(0)
}

/// Follows "Erasing data" in the manual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_packed_database_has_nothing_of_what_was_deleted() {
    let cluster = start::<Zeo>(2).await;
    let Zeo(mut client) = crate::support::client(&cluster, 0).await;
    let page = |text: &str| format!("capp\nPage\n.V{text}\n.").into_bytes();
    let id = client.begin();
    client.store(id, (Oid::ROOT, Tid::ZERO, &page(SECRET)));
    let attachment = (Oid(1), Tid::ZERO, &b"cZODB.blob\nBlob\n.N."[..]);
    client
        .store_blob(id, attachment, SECRET.as_bytes())
        .await
        .unwrap();
    client.vote(id).await.unwrap();
    let written = client.finish(id).await.unwrap();
    let id = id + 1;
    let text = SECRET.as_bytes();
    let extension = Value::dict([("note", SECRET.into())]);
    client.one_way("tpc_begin", (id, text, text, extension, Value::None, " "));
    client.store(id, (Oid::ROOT, written, &page("kept")));
    client.vote(id).await.unwrap();
    client.finish(id).await.unwrap();

    let workspace = Workspace::new();
    let server = cluster.node(0).client_address();
    workspace
        .run(&format!("pack --days 0 --server {server}"))
        .unwrap();
    assert!(has_secret(cluster.node(0).data_dir()), "the log has it");
    let plain = Workspace::new();
    plain
        .run(&format!("export out.fs --server {server}"))
        .unwrap();
    assert!(has_secret(&plain.path("")), "the metadata has it");
    workspace
        .run(&format!("export out.fs --strip-metadata --server {server}"))
        .unwrap();
    workspace.run("import out.fs --data-dir data").unwrap();
    assert!(
        workspace
            .run("check --data-dir data")
            .unwrap()
            .contains("no problems")
    );
    assert!(!has_secret(&workspace.path("")));
}

#[test]
fn a_lost_blob_file_stops_neither_a_check_nor_an_export() {
    let workspace = Workspace::new();
    let run = |line: &str| workspace.run(&format!("{line} --data-dir data"));
    run(WITH_BLOBS).unwrap();
    assert!(run("check").unwrap().contains("no problems"));
    let object = format!("data/engine/blobs/{}0x03", "0x00/".repeat(7));
    fs::remove_dir_all(workspace.path(&object)).unwrap();
    for line in ["check", "export out.fs"] {
        let error = run(line).unwrap_err();
        assert!(
            error.contains("blob of object 0x0000000000000003"),
            "{error}"
        );
    }
    run("export out.fs --allow-missing-blobs").unwrap();
    assert_eq!(blobs(&workspace.path("out.fs.blobs")).len(), 5);
}

#[test]
fn an_import_into_a_data_directory_stays_in_progress_until_it_is_ended() {
    let workspace = Workspace::new();
    let run = |line: &str| workspace.run(&format!("{line} --data-dir data"));
    run(&format!("{WITH_BLOBS} --keep-open")).unwrap();
    assert!(
        run("pack --dry-run")
            .unwrap_err()
            .contains("import is in progress")
    );
    let refused = run("export out.fs").unwrap_err();
    assert!(refused.contains("--allow-incomplete"), "{refused}");
    assert!(!workspace.path("out.fs").exists());
    run("export out.fs --allow-incomplete").unwrap();
    assert!(run("end-import").unwrap().contains("ended the import"));
    assert!(run("pack --dry-run").unwrap().contains("would remove"));
    assert!(run("pack").unwrap_err().contains("needs --server"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_stays_in_progress_through_a_failover() {
    let mut cluster = start::<Zeo>(3).await;
    let workspace = Workspace::new();
    let servers = [0, 1].map(|at| cluster.node(at).client_address());
    let run = |at: usize, line: &str| workspace.run(&format!("{line} --server {}", servers[at]));
    run(0, &format!("{WITH_BLOBS} --keep-open")).unwrap();
    cluster.kill(0).unwrap();
    take_over(&mut cluster, 1, 2).await;
    let reported = cluster.wait(1, "the import", |report| {
        report.zeo.as_ref().is_some_and(|zeo| zeo.importing)
    });
    reported.await.unwrap();
    assert!(
        run(1, "pack")
            .unwrap_err()
            .contains("import is in progress")
    );
    let mut application = Client::connect(&servers[1], &ClientOptions::default())
        .await
        .unwrap();
    let refused = application.commit(&[]).await.unwrap_err();
    assert!(refused.to_string().contains("`end-import`"), "{refused}");
    run(1, WITH_BLOBS).unwrap();
    run(1, "pack --days 0").unwrap();
    assert!(run(1, "check").unwrap().contains("no problems"));
}

/// Waits until `text` occurs `count` times in the file.
async fn await_output(log: &Path, text: &str, count: usize) {
    let output = || fs::read_to_string(log).expect("a file");
    let found = Polling::new(Duration::from_mins(1), 20)
        .until(text, async || output().matches(text).count() >= count);
    assert!(found.await.is_ok(), "no `{text}` in: {}", output());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_follows_its_file_through_failovers() {
    let mut cluster = start::<Zeo>(4).await;
    let workspace = Workspace::new();
    let history = generated(6);
    for count in [2, 4, 6] {
        workspace.write(&format!("{count}.fs"), &history[..count]);
    }
    let mut file = File::create_new(workspace.path("Data.fs")).unwrap();
    let mut grow_to = |count: usize| {
        let whole = fs::read(workspace.path(&format!("{count}.fs"))).unwrap();
        let size = usize::try_from(file.metadata().unwrap().len()).unwrap();
        file.write_all(&whole[size..]).unwrap();
    };
    grow_to(2);
    let servers = [0, 1, 2].map(|at| cluster.node(at).client_address());
    let line = format!("import Data.fs --follow --server {}", servers.join(","));
    let log = workspace.path("log");
    let import = tokio::process::Command::from(workspace.command(&line))
        .stdout(Stdio::piped())
        .stderr(File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    await_output(&log, "caught up", 1).await;

    cluster.kill(0).unwrap();
    grow_to(4);
    take_over(&mut cluster, 1, 2).await;
    await_output(&log, "caught up", 2).await;

    // The signal to finish comes while there is no primary.
    cluster.kill(1).unwrap();
    await_output(&log, "; reconnecting", 2).await;
    grow_to(6);
    let pid = Pid::from_raw(import.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::USR1).unwrap();
    take_over(&mut cluster, 2, 3).await;
    let output = tokio::time::timeout(Duration::from_mins(1), import.wait_with_output());
    let output = String::from_utf8(output.await.unwrap().unwrap().stdout).unwrap();
    assert!(
        output.starts_with("imported 6 transactions, 6 records") && !output.contains("already"),
        "{output}{}",
        fs::read_to_string(&log).unwrap()
    );
    let run = |line: &str| workspace.run(&format!("{line} --server {}", servers[2]));
    assert!(run("end-import").unwrap().contains("no import was"));
    run("export copy.fs").unwrap();
    assert!(workspace.history("copy.fs") == history);
}
