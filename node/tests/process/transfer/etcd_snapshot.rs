//! `standby-node import` with snapshots of etcd, and the calls that a real node serves from an
//! image of its state.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use etcd_client::{AlarmAction, AlarmType, Client, ConnectOptions, GetOptions};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

use crate::support::{SMALL_SEGMENTS, binary, catch_up, client, flip_bits, start, take_over};

/// See the README next to it.
const ETCD_3_4: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/etcd/tests/fixtures/etcd-3.4.23.db"
);
const ETCD_3_4_HASH: u32 = 170_283_632;
const START_LIMIT: Duration = Duration::from_secs(30);

/// Runs `standby-node import` in `dir`, and returns its output or its error message.
fn import(dir: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary());
    let output = command.arg("import").args(arguments).current_dir(dir);
    let output = output.output().expect("it starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

/// Starts a standalone node on `dir/data`, and connects to it.
async fn serve(dir: &Path, options: Option<ConnectOptions>) -> (Child, Client) {
    let mut node = tokio::process::Command::new(binary())
        .args(["--standalone", "--data-dir=data", "--log-format=json"])
        .args(["--client-listen=127.0.0.1:0", SMALL_SEGMENTS])
        .current_dir(dir)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("start");
    let mut lines = BufReader::new(node.stderr.take().expect("a pipe")).lines();
    let mut address = None;
    let mut is_ready = false;
    loop {
        let line = tokio::time::timeout(START_LIMIT, lines.next_line()).await;
        let line = line.expect("the node starts in time").expect("read");
        let line = line.expect("the node keeps running");
        eprintln!("{line}");
        let event: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        if event["message"] == "node started" {
            address = event["address"].as_str().map(str::to_owned);
        }
        is_ready |= event["message"] == "ready to serve client requests";
        if let Some(address) = address.take_if(|_| is_ready) {
            tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
            let client = Client::connect([address], options).await;
            return (node, client.expect("connect"));
        }
    }
}

async fn snapshot(client: &mut Client) -> Vec<u8> {
    let mut blobs = client.snapshot().await.expect("start a snapshot");
    let mut file = Vec::new();
    while let Some(message) = blobs.message().await.expect("receive a blob") {
        file.extend(message.blob());
    }
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_imported_snapshot_is_served_with_its_history_leases_and_users() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = [ETCD_3_4, "--data-dir=data", "--revisions=keep"];
    let imported = import(dir.path(), &arguments).unwrap();
    assert!(imported.contains("revision 7"), "{imported}");
    let again = import(dir.path(), &arguments).unwrap_err();
    assert!(again.contains("already holds a database"), "{again}");

    let root = ConnectOptions::new().with_user("root", "secret");
    let (_node, mut client) = serve(dir.path(), Some(root)).await;
    let old = GetOptions::new().with_revision(4);
    let found = client.get("a", Some(old)).await.unwrap();
    assert_eq!(found.kvs()[0].value(), b"2");
    assert_eq!(client.hash_kv(0).await.unwrap().hash(), ETCD_3_4_HASH);
    let lease = client.get("leased", None).await.unwrap().kvs()[0].lease();
    client.lease_revoke(lease).await.unwrap();
    let found = client.get("leased", None).await.unwrap();
    assert_eq!((found.count(), found.header().unwrap().revision()), (0, 8));
    assert_eq!(client.user_list().await.unwrap().users(), ["app", "root"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_imported_user_can_lock_and_elect_only_within_its_prefix() {
    let dir = tempfile::tempdir().unwrap();
    import(dir.path(), &[ETCD_3_4, "--data-dir=data"]).unwrap();
    let app = ConnectOptions::new().with_user("app", "secret");
    let (_node, mut client) = serve(dir.path(), Some(app)).await;
    let held = client.lock("a-lock", None).await.unwrap();
    client.unlock(held.key()).await.unwrap();
    client.campaign("a-vote", "1", 0).await.unwrap();
    let refusals = [
        client.lock("other", None).await.map(drop),
        client.unlock("leased").await.map(drop),
        client.campaign("other", "1", 0).await.map(drop),
        client.leader("other").await.map(drop),
        client.observe("other").await.map(drop),
        client.hash_kv(0).await.map(drop),
        client.snapshot().await.map(drop),
    ];
    for refusal in refusals {
        let refusal = refusal.unwrap_err().to_string();
        assert!(refusal.contains("permission denied"), "{refusal}");
    }
}

#[test]
fn a_refused_file_is_named_and_a_good_one_can_follow() {
    let dir = tempfile::tempdir().unwrap();
    let whole = std::fs::read(ETCD_3_4).unwrap();
    for (name, bytes) in [
        ("cut.db", &whole[..10_000]),
        ("bare.db", &whole[..whole.len() - 32]),
        ("flipped.db", &whole),
        ("text.db", b"neither format"),
    ] {
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    flip_bits(&dir.path().join("flipped.db"), 20_000, 1);
    for (line, cause) in [
        ("cut.db --data-dir=data", "truncated"),
        ("bare.db --data-dir=data", "does not end with a checksum"),
        ("flipped.db --data-dir=data", "checksum does not match"),
        ("text.db --data-dir=data", "nor is it a snapshot of etcd"),
        ("text.db --data-dir=data --revisions=keep", "not a bbolt"),
        ("bare.db --server=./socket", "--server does not apply"),
        ("bare.db --data-dir=data --blob-dir=x", "does not apply"),
    ] {
        let arguments: Vec<_> = line.split(' ').collect();
        let error = import(dir.path(), &arguments).unwrap_err();
        assert!(error.contains(cause), "{line}: {error}");
    }
    let arguments = ["bare.db", "--data-dir=data", "--skip-hash-check"];
    import(dir.path(), &arguments).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_that_clients_saw_after_the_snapshot_is_compacted_by_default() {
    let dir = tempfile::tempdir().unwrap();
    import(dir.path(), &[ETCD_3_4, "--data-dir=data"]).unwrap();
    let root = ConnectOptions::new().with_user("root", "secret");
    let (_node, mut client) = serve(dir.path(), Some(root)).await;
    let later = GetOptions::new().with_revision(1_000);
    let refused = client.get("a", Some(later)).await.unwrap_err();
    assert!(refused.to_string().contains("compacted"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_has_the_primarys_hash_snapshot_and_locks() {
    let mut cluster = start::<Client>(3).await;
    let mut primary = client::<Client>(&cluster, 0).await;
    // Enough that the image is read from the engine's files.
    for number in 0..80 {
        let key = format!("key-{}", number % 70);
        primary.put(key, vec![number; 100_000], None).await.unwrap();
    }
    primary.compact(75, None).await.unwrap();
    let held = primary.lock("lock", None).await.unwrap();
    catch_up(&cluster, 1).await;
    let mut standby = client::<Client>(&cluster, 1).await;
    let hash = primary.hash().await.unwrap().hash();
    assert_eq!(standby.hash().await.unwrap().hash(), hash);
    let hash_kv = primary.hash_kv(0).await.unwrap().hash();

    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("s.db"), snapshot(&mut standby).await).unwrap();
    import(dir.path(), &["s.db", "--data-dir=data", "--revisions=keep"]).unwrap();
    let (_node, mut copy) = serve(dir.path(), None).await;
    assert_eq!(copy.hash_kv(82).await.unwrap().hash(), hash_kv);
    let activated = copy.alarm(AlarmAction::Activate, AlarmType::Nospace, None);
    assert_eq!(activated.await.unwrap().alarms().len(), 1);
    let refused = copy.put("a", "1", None).await.unwrap_err().to_string();
    assert!(refused.contains("database space exceeded"), "{refused}");

    cluster.kill(0).expect("the primary is running");
    take_over(&mut cluster, 1, 2).await;
    let mut other = standby.clone();
    let waiting = tokio::spawn(async move { other.lock("lock", None).await });
    standby.unlock(held.key()).await.unwrap();
    assert_ne!(waiting.await.unwrap().unwrap().key(), held.key());
}

/// Follows "Erasing data" in the manual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_compacted_store_has_nothing_of_what_was_deleted() {
    use super::{SECRET, has_secret};
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (_node, mut client) = serve(old.path(), None).await;
    client.put(SECRET, SECRET, None).await.unwrap();
    client.delete(SECRET, None).await.unwrap();
    let written = client.put("kept", "value", None).await.unwrap();
    let physical = etcd_client::CompactionOptions::new().with_physical();
    client
        .compact(written.header().unwrap().revision(), Some(physical))
        .await
        .unwrap();
    assert!(has_secret(old.path()), "the log has it");

    std::fs::write(new.path().join("copy.db"), snapshot(&mut client).await).unwrap();
    import(new.path(), &["copy.db", "--data-dir=data"]).unwrap();
    assert!(!has_secret(new.path()));
    let (_node, mut client) = serve(new.path(), None).await;
    assert_eq!(client.get("kept", None).await.unwrap().count(), 1);
}
