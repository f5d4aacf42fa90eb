//! Deletions whose tombstones need more than the free space, alone or together.

use std::io::{self, Read as _};
use std::time::Duration;

use etcd_client::{Client as Etcd, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp};
use standby_etcd::limits::DELETION_MIN_FREE_BYTES;
use standby_store::disk::disk_space;
use standby_testkit::{ClusterSpec, LoopbackCluster, Tmpfs};

use crate::support::{binary, client};

const GROUPS: i64 = 24;
const KEYS_PER_GROUP: i64 = 8;
/// The tombstones of one group take half a megabyte.
const KEY_BYTES: usize = 64 << 10;

async fn count(etcd: &mut Etcd) -> i64 {
    let all = GetOptions::new().with_prefix().with_count_only();
    etcd.get("/", Some(all)).await.expect("a read").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_go_on_when_deletions_need_more_than_the_free_space() {
    let disk = Tmpfs::mount(512);
    let spec = ClusterSpec {
        nodes: 1,
        parent: Some(disk.path()),
        ..ClusterSpec::default()
    };
    let nodes = LoopbackCluster::start_with(binary(), spec).await.unwrap();
    let mut etcd = client::<Etcd>(&nodes, 0).await;
    let all_keys = etcd.lease_grant(3600, None).await.unwrap().id();
    for group in 0..GROUPS {
        for number in 0..KEYS_PER_GROUP {
            let key = format!("/{group}/{number}/{}", "k".repeat(KEY_BYTES));
            let leased = PutOptions::new().with_lease(all_keys);
            etcd.put(key, "", Some(leased)).await.unwrap();
        }
    }
    // A full node first gives up what it can, so the disk is filled until it stays full.
    let mut ballast = tempfile::tempfile_in(disk.path()).unwrap();
    let room_bytes = DELETION_MIN_FREE_BYTES + (2 << 20);
    let excess = || (disk_space(disk.path()).unwrap().free_bytes).saturating_sub(room_bytes);
    while excess() > 0 {
        io::copy(&mut io::repeat(0).take(excess()), &mut ballast).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    let prefix = || Some(DeleteOptions::new().with_prefix());
    let in_txn = Txn::new().or_else([TxnOp::delete("/", prefix())]);
    let refusals = [
        etcd.delete("/", prefix()).await.map(drop),
        etcd.txn(in_txn).await.map(drop),
        etcd.lease_revoke(all_keys).await.map(drop),
    ];
    for refusal in refusals {
        let refusal = refusal.unwrap_err().to_string();
        assert!(refusal.contains("delete fewer keys"), "{refusal}");
    }
    assert_eq!(count(&mut etcd).await, GROUPS * KEYS_PER_GROUP);

    let deletions = (0..GROUPS).map(|group| {
        let mut etcd = etcd.clone();
        async move { etcd.delete(format!("/{group}/"), prefix()).await }
    });
    let mut left = GROUPS * KEYS_PER_GROUP;
    for deletion in futures::future::join_all(deletions).await {
        match deletion {
            Ok(response) => left -= response.deleted(),
            Err(refusal) => assert!(refusal.to_string().contains("delete fewer"), "{refusal}"),
        }
    }
    assert!(left < GROUPS * KEYS_PER_GROUP, "a small deletion fits");
    assert_eq!(count(&mut etcd).await, left);

    drop(ballast);
    etcd.lease_revoke(all_keys).await.unwrap();
    assert_eq!(count(&mut etcd).await, 0);
}
