//! The client and the export against ZEO's own server.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use standby_venv::Venv;
use standby_zeo_protocol::{Encoding, Oid, Tid};
use standby_zeo_transfer::client::Invalidation;
use standby_zeo_transfer::{
    Client, ClientError, ClientOptions, Export, ExportOptions, Summary, TransferError,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::{Database, FIXTURES};

const RECORD: &[u8] = b"\x80\x03cpersistent\nPersistent\n.N.";

struct Runzeo {
    process: Child,
    database: Database,
}

impl Runzeo {
    fn start(database: Database) -> Self {
        let directory = database.0.path();
        let config = format!(
            "<zeo>\naddress {}/socket\n</zeo>\n\
             <filestorage>\npath Data.fs\nblob-dir blobs\n</filestorage>\n",
            directory.display()
        );
        fs::write(directory.join("zeo.conf"), config).expect("it is writable");
        let mut command = Command::new(Venv::zeo().expect("ZEO is installed").bin("runzeo"));
        command
            .args(["-C", "zeo.conf"])
            .current_dir(directory)
            .stderr(Stdio::null());
        Self {
            process: command.spawn().expect("runzeo starts"),
            database,
        }
    }

    async fn connect(&self, encoding: Encoding) -> Client {
        let options = ClientOptions {
            encoding: Some(encoding),
            ..ClientOptions::default()
        };
        let started = Instant::now();
        loop {
            match Client::connect(self.database.0.path().join("socket").display(), &options).await {
                Ok(client) => return client,
                Err(error) => assert!(started.elapsed() < Duration::from_mins(1), "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Runzeo {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

async fn export(client: &mut Client, target: &Database) -> Result<Summary, TransferError> {
    let file = target.file();
    let blob_dir = Some(target.blobs());
    let options = ExportOptions {
        file,
        blob_dir,
        quiet: true,
        ..ExportOptions::default()
    };
    Export::prepare(&options)?.run(client).await
}

/// What ZODB reads from a database, after any complaints of `fstest` and `fsrefs`.
fn describe(database: &Database) -> String {
    let mut python = Venv::zeo().expect("ZEO is installed").python();
    python
        .arg(format!("{FIXTURES}/databases.py"))
        .arg("describe");
    let output = python
        .arg(database.file())
        .arg(database.blobs())
        .output()
        .expect("Python runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).expect("text")
}

#[tokio::test]
async fn zodb_reads_an_export_as_it_reads_the_original() {
    for fixture in ["history", "packed"] {
        let server = Runzeo::start(Database::copy(fixture));
        let target = Database::empty();
        let summary = export(&mut server.connect(Encoding::Pickle).await, &target)
            .await
            .unwrap();
        assert_eq!(summary.blobs, 6);
        let description = describe(&target);
        assert_eq!(description, describe(&Database::copy(fixture)));
        assert!(!description.contains("refers to invalid"), "{description}");
    }
}

#[tokio::test]
async fn an_export_with_a_missing_blob_leaves_nothing() {
    let server = Runzeo::start(Database::copy("history"));
    fs::remove_dir_all(server.database.blobs().join("0x03")).unwrap();
    let target = Database::empty();
    let result = export(&mut server.connect(Encoding::Msgpack).await, &target).await;
    assert!(
        matches!(result, Err(TransferError::MissingBlob { oid: Oid(3), .. })),
        "{result:?}"
    );
    assert_eq!(target.0.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn an_export_ignores_later_commits_but_fails_if_they_are_packed() {
    let server = Runzeo::start(Database::empty());
    let mut writer = server.connect(Encoding::Pickle).await;
    let mut last = writer
        .commit(&[(Oid::ROOT, Tid::ZERO, RECORD)])
        .await
        .unwrap();
    for pack in [false, true] {
        let target = Database::empty();
        let exported = last;
        let (stream, mut near) = tokio::io::duplex(1 << 16);
        let mut far = UnixStream::connect(server.database.0.path().join("socket"))
            .await
            .unwrap();
        let relay = async {
            let (mut requests, mut replies) = tokio::io::split(&mut near);
            let (mut from_server, mut to_server) = far.split();
            let forward = async {
                let mut chunk = Vec::new();
                while requests.read_buf(&mut chunk).await.unwrap() > 0 {
                    // The export has chosen its last transaction by now.
                    if chunk.windows(8).any(|name| name == b"get_info") {
                        last = writer.commit(&[(Oid::ROOT, last, RECORD)]).await.unwrap();
                        if pack {
                            writer
                                .call("pack", (last.to_unix() + 1.0, true))
                                .await
                                .unwrap();
                        }
                    }
                    to_server
                        .write_all(&std::mem::take(&mut chunk))
                        .await
                        .unwrap();
                }
            };
            tokio::select! {
                () = forward => {}
                _ = tokio::io::copy(&mut from_server, &mut replies) => {}
            }
        };
        let run = async {
            let mut client = Client::over(stream, &ClientOptions::read_only())
                .await
                .unwrap();
            export(&mut client, &target).await
        };
        match tokio::join!(run, relay).0 {
            Ok(summary) => assert!(!pack && summary.last == exported && last > exported),
            Err(error) => assert!(pack && matches!(error, TransferError::Packed), "{error}"),
        }
        assert_eq!(target.file().exists(), !pack);
    }
}

#[tokio::test]
async fn clients_commit_conflict_and_invalidate() {
    let server = Runzeo::start(Database::empty());
    let mut writer = server.connect(Encoding::Pickle).await;
    let mut reader = server.connect(Encoding::Msgpack).await;
    let oid = writer.new_oids(1).await.unwrap()[0];
    assert_eq!(reader.load(oid).await.unwrap(), None);

    let tid = writer.commit(&[(oid, Tid::ZERO, RECORD)]).await.unwrap();
    assert_eq!(
        reader.next_invalidation().await.unwrap(),
        Invalidation {
            tid,
            oids: vec![oid]
        }
    );
    assert_eq!(reader.load(oid).await.unwrap().unwrap().data, RECORD);
    assert!(
        reader
            .commit(&[(oid, Tid(1), RECORD)])
            .await
            .unwrap_err()
            .is("ConflictError")
    );

    let id = reader.begin();
    let content = vec![7; 1 << 20];
    reader
        .store_blob(id, (oid, tid, RECORD), &content[..])
        .await
        .unwrap();
    reader.vote(id).await.unwrap();
    let second = reader.finish(id).await.unwrap();
    let mut downloaded = Vec::new();
    writer
        .load_blob(oid, second, &mut downloaded)
        .await
        .unwrap();
    assert!(downloaded == content);
    assert_eq!(writer.history(oid, 5).await.unwrap(), [second, tid]);
}

#[tokio::test]
async fn a_peer_that_is_silent_or_not_zeo_is_reported() {
    let options = ClientOptions {
        timeout: Duration::from_millis(20),
        ..ClientOptions::default()
    };
    for (greeting, cause) in [
        (&b""[..], "did not respond"),
        (b"HTTP/1.1 400", "another protocol"),
        (b"\0\0\0\x02Z4", "offers \"Z4\""),
    ] {
        let (stream, mut peer) = tokio::io::duplex(100);
        peer.write_all(greeting).await.unwrap();
        let error = Client::over(stream, &options).await.err().unwrap();
        assert!(
            matches!(&error, ClientError::Greeting(why) if why.contains(cause)),
            "{error}"
        );
    }
}
