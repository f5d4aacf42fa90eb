//! Compares `HashKV` with etcd's, and moves snapshots between Standby and etcd.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use standby_etcd::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use standby_etcd::pb::etcdserverpb::{HashKvRequest, SnapshotRequest};
use standby_etcd::state::{EtcdState, Import};
use standby_store::engine::MemoryEngine;
use standby_testkit::RealEtcd;
use standby_testkit::programs::etcdutl;

use super::generate::Generator;
use super::json_channel::Transport;
use super::op::{Delete, Op, Put, Range};
use super::pair::{Difference, Pair};
use super::{STREAMS, fresh};
use crate::support::LocalServer;

/// Whether the step can put an ID into the store that differs between the servers.
pub fn chooses_a_lease_id(op: &Op) -> bool {
    matches!(op, Op::Grant { lease: 0, .. })
}

/// The hash, the compacted revision and the hashed revision, or the error.
async fn hash_kv(url: &str, revision: i64) -> Result<(u32, i64, i64), String> {
    let mut client = MaintenanceClient::connect(url.to_owned())
        .await
        .expect("connect to the server");
    let response = client.hash_kv(HashKvRequest { revision }).await;
    let response = response.map_err(|status| format!("{:?}: {}", status.code(), status.message()));
    let response = response?.into_inner();
    Ok((
        response.hash,
        response.compact_revision,
        response.hash_revision,
    ))
}

/// Compares the hashes of revisions above the compacted one. For the others, etcd may answer from
/// a cache of earlier compactions.
pub async fn compare_hashes(real: &str, ours: &str) -> Result<(), Difference> {
    let (_, compacted, current) = hash_kv(ours, 0).await.map_err(Difference)?;
    let oldest = compacted.max(0) + 1;
    for revision in [-1, oldest, i64::midpoint(oldest, current + 1), current + 1] {
        let real = hash_kv(real, revision).await;
        let ours = hash_kv(ours, revision).await;
        if real != ours {
            return Err(Difference(format!(
                "HashKV({revision}): etcd returned {real:?}, but Standby {ours:?}"
            )));
        }
    }
    Ok(())
}

async fn snapshot(url: &str) -> Vec<u8> {
    let mut client = MaintenanceClient::connect(url.to_owned())
        .await
        .expect("connect to the server");
    let blobs = client.snapshot(SnapshotRequest {}).await;
    let mut blobs = blobs.expect("start a snapshot").into_inner();
    let mut file = Vec::new();
    let mut sizes = Vec::new();
    while let Some(message) = blobs.message().await.expect("receive a blob") {
        file.extend(message.blob);
        sizes.push(file.len() as u64 + message.remaining_bytes);
    }
    // The last message is the checksum.
    sizes.pop();
    assert!(sizes.iter().all(|size| size + 32 == file.len() as u64));
    file
}

async fn import(file: Vec<u8>) -> LocalServer {
    let mut state = EtcdState::open(Arc::new(MemoryEngine::default())).expect("open a state");
    let import = Import::check(file, true).expect("check the snapshot");
    import.run(&mut state).expect("import the snapshot");
    LocalServer::start_on(state).await
}

fn run_etcdutl(arguments: &[&str], file: &Path) -> String {
    let mut command = Command::new(etcdutl());
    let command = command.arg("snapshot").args(arguments).arg(file);
    let output = command.output().expect("run etcdutl");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Checks and restores a snapshot with etcd's own tool, and starts etcd on it.
async fn restore(file: Vec<u8>, flags: &[&str]) -> RealEtcd {
    RealEtcd::start_unsynced(|data_dir, peer_url| {
        let path = data_dir.with_extension("db");
        std::fs::write(&path, file).expect("write the snapshot");
        let status = run_etcdutl(&["status", "--write-out=json"], &path);
        assert!(status.contains("\"version\":\"3.6.0\""), "{status}");
        let member = [
            "restore",
            "--name=m0",
            &format!("--initial-cluster=m0={peer_url}"),
            &format!("--initial-advertise-peer-urls={peer_url}"),
            &format!("--data-dir={}", data_dir.display()),
        ];
        run_etcdutl(&[&member, flags].concat(), &path);
    })
    .await
    .expect("start etcd")
}

async fn run(pair: &mut Pair, ops: impl IntoIterator<Item = Op>) {
    for op in ops {
        if let Err(difference) = pair.step(&op).await {
            panic!("{}: {}", op.line(), difference.0);
        }
    }
}

fn put(key: &str, value_bytes: usize) -> Op {
    Op::Put(Put {
        key: key.to_owned(),
        value: "v".repeat(value_bytes),
        ..Put::default()
    })
}

fn delete_all() -> Op {
    Op::Delete(Delete {
        key: "\0".to_owned(),
        end: "\0".to_owned(),
        prev_kv: false,
    })
}

fn compact(revision: i64) -> Op {
    let physical = true;
    Op::Compact { revision, physical }
}

fn read_everything() -> impl Iterator<Item = Op> {
    let keys = Op::Range(Range {
        key: "\0".to_owned(),
        end: "\0".to_owned(),
        ..Range::default()
    });
    let leases = [-7, 77].map(|lease| Op::TimeToLive { lease, keys: true });
    [keys, Op::Leases].into_iter().chain(leases)
}

async fn assert_same_hashes(real: &str, ours: &str) {
    if let Err(difference) = compare_hashes(real, ours).await {
        panic!("{}", difference.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_moves_from_etcd_to_standby_and_back() {
    let mut source = fresh().await;
    let mut generator = Generator::new(1);
    for _ in 0..300 {
        let op = Some(generator.next()).filter(|op| !chooses_a_lease_id(op));
        run(&mut source.pair, op).await;
        generator.revision = source.pair.revision;
    }
    for lease in [-7, 77] {
        let leased = Put {
            key: format!("leased{lease}"),
            lease,
            ..Put::default()
        };
        let grant = Op::Grant { ttl_s: 900, lease };
        run(&mut source.pair, [grant, Op::Put(leased)]).await;
    }
    // Enough pages for two levels of branches, some with overflow.
    let bulk = (0..400).map(|number| put(&format!("bulk{number}"), 1_500 + number % 7 * 900));
    run(&mut source.pair, bulk).await;

    let ours = import(snapshot(&source.real.urls[0]).await).await;
    assert_same_hashes(&source.real.urls[0], &ours.url).await;
    let real = restore(snapshot(&ours.url).await, &[]).await;
    assert_same_hashes(&real.urls[0], &ours.url).await;

    let mut pair = Pair::connect(&real.urls[0], &ours.url, Transport::Grpc, STREAMS).await;
    run(&mut pair, read_everything()).await;
    // The compaction makes etcd rebalance the whole written tree.
    run(&mut pair, [Op::Revoke { lease: -7 }, delete_all()]).await;
    let revision = pair.revision;
    run(&mut pair, [compact(revision), put("after", 1)]).await;
    run(&mut pair, read_everything()).await;
    assert_same_hashes(&real.urls[0], &ours.url).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_store_and_a_bumped_revision_survive_a_round_trip() {
    let empty = LocalServer::start().await;
    let bump = ["--bump-revision=1000", "--mark-compacted"];
    let real = restore(snapshot(&empty.url).await, &bump).await;
    let ours = import(snapshot(&real.urls[0]).await).await;
    let mut pair = Pair::connect(&real.urls[0], &ours.url, Transport::Grpc, STREAMS).await;
    run(&mut pair, [put("a", 1)]).await;
    assert_eq!(pair.revision, 1_001);
    assert_same_hashes(&real.urls[0], &ours.url).await;

    // etcd keeps the bump's empty record through compactions, even as its only record.
    let steps = [put("a", 2), put("b", 1), compact(1_003), delete_all()];
    run(&mut pair, steps).await;
    assert_same_hashes(&real.urls[0], &ours.url).await;
    run(&mut pair, [put("c", 1)]).await;

    // Only the last of two bumps stays.
    let real = restore(snapshot(&ours.url).await, &bump).await;
    let ours = import(snapshot(&real.urls[0]).await).await;
    let mut pair = Pair::connect(&real.urls[0], &ours.url, Transport::Grpc, STREAMS).await;
    run(&mut pair, [put("d", 1)]).await;
    assert_same_hashes(&real.urls[0], &ours.url).await;
    let back = restore(snapshot(&ours.url).await, &[]).await;
    assert_same_hashes(&back.urls[0], &ours.url).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hashes_of_a_store_without_keys_match_etcd() {
    let mut servers = fresh().await;
    assert_same_hashes(&servers.real.urls[0], &servers.ours.url).await;
    let steps = [
        put("a", 1),
        put("a", 2),
        put("b", 1),
        compact(4),
        delete_all(),
    ];
    run(&mut servers.pair, steps).await;
    assert_same_hashes(&servers.real.urls[0], &servers.ours.url).await;
    let real = hash_kv(&servers.real.urls[0], 2).await;
    assert!(real.is_err());
    assert_eq!(hash_kv(&servers.ours.url, 2).await, real);
}
