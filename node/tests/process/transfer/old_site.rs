//! Mistakes with the files of an old site, and an old site whose clock went back.

use std::fs::{self, File};

use rustix::process::{Pid, Signal, kill_process};
use standby_zeo_protocol::datafs::{Record, Transaction};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_store::blob_path;
use standby_zeo_transfer::{Client, ClientOptions, Import, ImportOptions, TransferError};

use super::{History, Workspace, await_output, blobs, generated};
use crate::support::start;
use crate::zeo::client::Zeo;

const BLOB: Oid = Oid(1);

fn tid(number: u64) -> Tid {
    Tid(Tid::from_unix(1e9).0 + number)
}

/// One revision of a blob in each transaction.
fn revisions(numbers: &[u64]) -> History {
    let transaction = |&number: &u64| {
        let record = Record {
            oid: BLOB,
            data: Some("cZODB.blob\nBlob\n.N.".into()),
            data_txn: None,
        };
        let header = Transaction {
            tid: tid(number),
            ..Transaction::default()
        };
        (header, [(BLOB, record)].into())
    };
    numbers.iter().map(transaction).collect()
}

/// A site whose transactions have these IDs in this order. Each blob holds its number.
fn site(numbers: &[u64]) -> Workspace {
    let workspace = Workspace::new();
    // The writer refuses IDs that are out of order, so these are replaced afterwards.
    let placeholders: Vec<_> = (1_000..).take(numbers.len()).collect();
    workspace.write("Data.fs", &revisions(&placeholders));
    let mut file = fs::read(workspace.path("Data.fs")).expect("a file");
    for (&number, placeholder) in numbers.iter().zip(placeholders) {
        let placeholder = tid(placeholder).to_bytes();
        while let Some(at) = file.windows(8).position(|word| word == placeholder) {
            file[at..at + 8].copy_from_slice(&tid(number).to_bytes());
        }
        let blob = workspace.path("blobs").join(blob_path(BLOB, tid(number)));
        fs::create_dir_all(blob.parent().expect("a parent")).expect("a directory");
        fs::write(blob, number.to_string()).expect("a blob");
    }
    fs::write(workspace.path("Data.fs"), file).expect("a file");
    workspace
}

const IN_PLACE: &str = "import Data.fs --blob-dir blobs --data-dir data --zeo-blob-dir blobs";

/// Takes the lock that the site's server holds.
fn start_old_server(workspace: &Workspace) -> File {
    let lock = File::create(workspace.path("Data.fs.lock")).expect("a file");
    lock.lock().expect("the lock");
    lock
}

#[test]
fn the_file_of_a_running_site_is_imported_only_if_another_run_follows() {
    let workspace = site(&[10, 11]);
    std::os::unix::fs::symlink("Data.fs", workspace.path("Link.fs")).unwrap();
    let server = start_old_server(&workspace);
    for file in ["Data.fs", "Link.fs"] {
        let error = workspace.run(&IN_PLACE.replace("Data.fs", file));
        assert!(error.unwrap_err().contains("--keep-open"), "{file}");
        assert!(!workspace.path("data").exists());
    }
    workspace.run(&format!("{IN_PLACE} --keep-open")).unwrap();
    server.unlock().unwrap();
    workspace.run(IN_PLACE).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_that_follows_does_not_end_while_the_old_server_runs() {
    let workspace = site(&[10, 11]);
    let _server = start_old_server(&workspace);
    let log = workspace.path("log");
    let command = workspace.command(&format!("{IN_PLACE} --follow"));
    let mut import = tokio::process::Command::from(command)
        .stderr(File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    await_output(&log, "caught up", 1).await;
    let pid = Pid::from_raw(import.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::USR1).unwrap();
    await_output(&log, "still has Data.fs open", 1).await;
    assert!(!import.wait().await.unwrap().success());
    let ended = workspace.run("end-import --data-dir data --zeo-blob-dir blobs");
    assert!(ended.unwrap().contains("ended the import"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_starts_during_an_import_has_no_commit_left_behind() {
    let (cluster, workspace) = (start::<Zeo>(1).await, Workspace::new());
    let history = generated(4);
    workspace.write("Data.fs", &history[..2]);
    workspace.write("Later.fs", &history);
    let options = ImportOptions {
        file: workspace.path("Data.fs"),
        ..ImportOptions::default()
    };
    let [first, second] = [(); 2].map(|()| Import::check(&options).unwrap());
    let address = cluster.node(0).client_address();
    let client = Client::connect(address, &ClientOptions::default()).await;
    let mut client = client.unwrap();

    let server = start_old_server(&workspace);
    fs::copy(workspace.path("Later.fs"), &options.file).unwrap();
    let refused = first.run(&mut client).await;
    assert!(
        matches!(refused, Err(TransferError::SourceInUse(_))),
        "{refused:?}"
    );
    server.unlock().unwrap();
    let summary = second.run(&mut client).await.unwrap();
    assert_eq!(summary.last, history[3].0.tid);
}

#[test]
fn encrypted_records_without_any_blob_are_imported_only_on_request() {
    let workspace = Workspace::new();
    let mut history = revisions(&[10]);
    history[0].1.get_mut(&BLOB).unwrap().data = Some(".eencrypted".into());
    workspace.write("Data.fs", &history);
    let import = "import Data.fs --data-dir data";
    let error = workspace.run(import).unwrap_err();
    assert!(error.contains("no blob was found"), "{error}");
    workspace
        .run(&format!("{import} --allow-missing-blobs"))
        .unwrap();
}

#[test]
fn transactions_that_are_out_of_order_are_imported_whole_on_request() {
    let workspace = site(&[50, 10, 11, 90]);
    let original = blobs(&workspace.path("blobs"));
    let error = workspace.run(IN_PLACE).unwrap_err();
    assert!(
        error.contains("--allow-renumbering") && !error.contains("fsrecover"),
        "{error}"
    );
    let import = format!("{IN_PLACE} --allow-renumbering");
    let said = workspace.run(&import).unwrap();
    assert!(said.contains("that got later IDs: 2"), "{said}");
    let resumed = workspace.run(&import).unwrap();
    assert!(resumed.contains("4 transactions were already"), "{resumed}");

    let export = "export out.fs --data-dir data --zeo-blob-dir blobs";
    workspace.run(export).unwrap();
    assert_eq!(workspace.history("out.fs"), revisions(&[50, 51, 52, 90]));
    let exported: Vec<_> = blobs(&workspace.path("out.fs.blobs"))
        .into_values()
        .collect();
    assert_eq!(exported, [b"50", b"10", b"11", b"90"]);
    let now = blobs(&workspace.path("blobs"));
    assert!(original.iter().all(|(name, blob)| now[name] == *blob));
}

#[test]
fn renumbering_never_gives_a_blob_the_name_of_another() {
    let workspace = site(&[50, 10, 51]);
    let original = blobs(&workspace.path("blobs"));
    let refused = workspace.run(&format!("{IN_PLACE} --allow-renumbering"));
    assert!(refused.unwrap_err().contains("cannot renumber"));
    let advised = "import Data.fs --blob-dir blobs --data-dir new --allow-renumbering";
    workspace.run(advised).unwrap();
    workspace.run("export out.fs --data-dir new").unwrap();
    let exported = blobs(&workspace.path("out.fs.blobs")).into_values();
    assert_eq!(exported.collect::<Vec<_>>(), [b"50", b"10", b"51"]);
    assert_eq!(blobs(&workspace.path("blobs")), original);
}

#[test]
fn an_id_in_the_future_is_reported_before_the_target_is_opened() {
    let next_century = Tid::from_unix(5e9).0 - tid(0).0;
    let workspace = site(&[10, next_century, 11]);
    let import = "import Data.fs --blob-dir blobs --allow-renumbering --data-dir Data.fs/data";
    let said = workspace.run(import).unwrap_err();
    assert!(
        said.contains("46296 days later") && said.contains("days in the future"),
        "{said}"
    );
}

#[test]
fn a_lost_blob_is_found_in_an_older_copy_of_its_directory() {
    let workspace = site(&[10, 11]);
    let [lost, copy] = ["blobs", "blobs.old"]
        .map(|directory| workspace.path(directory).join(blob_path(BLOB, tid(10))));
    fs::create_dir_all(copy.parent().unwrap()).unwrap();
    fs::rename(&lost, &copy).unwrap();
    let error = workspace.run(IN_PLACE).unwrap_err();
    assert!(
        error.contains(&format!("copy {} to", copy.display())),
        "{error}"
    );
    fs::copy(copy, lost).unwrap();
    workspace.run(IN_PLACE).unwrap();
}

#[test]
fn the_directory_of_another_program_is_refused_unchanged_and_with_fitting_advice() {
    let zeo = "--standalone --interface zeo --client-listen 127.0.0.1:0";
    let etcd = "--standalone --client-listen 127.0.0.1:0";
    let restore = concat!(
        "import ",
        env!("CARGO_MANIFEST_DIR"),
        "/etcd/tests/fixtures/etcd-3.6.8.db"
    );
    for (command, file, advice) in [
        (zeo, "Data.fs", "`standby-node import old/Data.fs"),
        (zeo, "filestorage/Data.fs", "import old/filestorage/Data.fs"),
        (etcd, "member/snap/db", "`standby-node import URL"),
        (restore, "member/snap/db", "`standby-node import URL"),
        (etcd, "notes.txt", "use an empty directory"),
    ] {
        let workspace = Workspace::new();
        let path = workspace.path("old").join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "data").unwrap();
        let error = workspace.run(&format!("{command} --data-dir old"));
        let error = error.unwrap_err();
        assert!(
            error.contains(advice) && !error.contains("repair"),
            "{error}"
        );
        assert_eq!(workspace.path("old").read_dir().unwrap().count(), 1);
    }
}
