//! Three small volumes are filled in different ways, and freed as the runbook says for `DiskFull`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use etcd_client::{
    Client as Etcd, CompactionOptions, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use standby_etcd::limits::DELETION_MIN_FREE_BYTES;
use standby_store::disk::disk_space;
use standby_testkit::{ClusterSpec, LoopbackCluster, Polling, Tmpfs};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientError};

use crate::support::{assert_holds, binary, catch_up, client, create_all, start, take_over, value};
use crate::workload::{Workload, Zeo};
use crate::zeo::inodes::restart_on;

/// The free space at the start. The reserve takes 96 MiB of it.
const ROOM_BYTES: u64 = 170 << 20;
const KEPT_KEYS: u64 = 20;
const BLOB: &[u8] = b"cZODB.blob\nBlob\n.N.";

for_each_interface!(restarted_primary_serves_reads_on_a_disk_without_a_free_byte);

/// The fields are dropped in this order.
struct SmallCluster {
    nodes: LoopbackCluster,
    disks: [Tmpfs; 3],
}

impl SmallCluster {
    async fn start<W: Workload>() -> Self {
        let mut nodes = start::<W>(3).await;
        let disks = [(); 3].map(|()| Tmpfs::mount(512));
        for (at, disk) in disks.iter().enumerate() {
            nodes.kill(at).expect("the node is running");
            restart_on(disk, &mut nodes, at).await;
            disk.fill(free_bytes(disk) - ROOM_BYTES).expect("filled");
        }
        take_over(&mut nodes, 0, 1).await;
        Self { nodes, disks }
    }

    async fn assert_freed_without_restart(&self) {
        for at in 0..3 {
            let freed = self
                .nodes
                .wait(at, "free space", |report| !report.disk_full);
            freed.await.expect("every node frees its own volume");
            assert_eq!(self.nodes.node(at).log().matches("node started").count(), 2);
        }
    }
}

fn free_bytes(disk: &Tmpfs) -> u64 {
    disk_space(disk.path()).expect("mounted").free_bytes
}

/// Writes until that has been refused for a while. A full node first gives up its old log.
async fn fill<E: std::fmt::Display>(refusal: &str, mut write: impl AsyncFnMut() -> Result<(), E>) {
    let mut accepted_at = Instant::now();
    while accepted_at.elapsed() < Duration::from_secs(3) {
        if let Err(error) = write().await {
            assert!(error.to_string().contains(refusal), "{error}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        } else {
            accepted_at = Instant::now();
        }
    }
}

/// Repeats a commit that is refused for lack of space, because a full node releases its log in the background.
async fn once_accepted<T>(mut commit: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let error = match commit().await {
            Ok(result) => return result,
            Err(error) => error.to_string(),
        };
        let is_full = error.contains(standby_core::texts::DISK_TOO_FULL);
        assert!(is_full && Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// A record with `bytes` of text, and references to the `children`.
fn record(bytes: usize, children: impl Iterator<Item = Oid>) -> Vec<u8> {
    let mut data = format!("capp\nPage\n.(V{}\n", "x".repeat(bytes)).into_bytes();
    for child in children {
        data.extend([b"C\x08", &child.to_bytes()[..], b"Q"].concat());
    }
    data.extend(b"t.");
    data
}

/// A site whose root refers to all other objects.
struct Site {
    client: Client,
    root: Tid,
    objects: BTreeMap<Oid, (Tid, Vec<u8>)>,
}

impl Site {
    /// Writes a page, or an upload if it `is_blob`.
    async fn save(&mut self, oid: Oid, bytes: usize, is_blob: bool) -> Result<(), ClientError> {
        let id = self.client.begin();
        let serial = self.objects.get(&oid).map_or(Tid::ZERO, |(tid, _)| *tid);
        let mut data = record(bytes, std::iter::empty());
        if is_blob {
            self.client
                .store_blob(id, (oid, serial, BLOB), &data[..])
                .await?;
            data = BLOB.to_vec();
        } else {
            self.client.store(id, (oid, serial, &data));
        }
        let root = record(0, self.objects.keys().copied().chain([oid]));
        self.client.store(id, (Oid::ROOT, self.root, &root));
        self.client.vote(id).await?;
        self.root = self.client.finish(id).await?;
        self.objects.insert(oid, (self.root, data));
        Ok(())
    }
}

fn pack(nodes: &LoopbackCluster) {
    let mut command = std::process::Command::new(binary());
    command.args([
        "pack",
        "--days",
        "0",
        "--server",
        &nodes.node(0).client_address(),
    ]);
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_is_freed_by_deleting_and_packing() {
    Box::pin(fill_and_free_zeo(2)).await;
}

async fn fill_and_free_zeo(seed: u64) {
    let cluster = SmallCluster::start::<Zeo>().await;
    let mut rng = StdRng::seed_from_u64(seed);
    let mut site = Site {
        client: client::<Zeo>(&cluster.nodes, 0).await.0,
        root: Tid::ZERO,
        objects: BTreeMap::new(),
    };
    // The shares of uploads and of edits. The rest are new pages.
    let (uploads, edits) = [(1.0, 0.0), (0.0, 0.0), (0.2, 0.4)][(seed % 3) as usize];
    let mut created = 1;
    fill(standby_core::texts::DISK_TOO_FULL, async || {
        created += 1;
        let oid = Oid(if rng.random_bool(edits) { 1 } else { created });
        let bytes = rng.random_range(100_000..1_500_000);
        site.save(oid, bytes, rng.random_bool(uploads)).await
    })
    .await;

    pack(&cluster.nodes);
    site.objects.retain(|_, _| rng.random_bool(0.3));
    let root = record(200_000, site.objects.keys().copied());
    site.root =
        once_accepted(async || site.client.commit(&[(Oid::ROOT, site.root, &root)]).await).await;
    pack(&cluster.nodes);

    cluster.assert_freed_without_restart().await;
    once_accepted(async || site.save(Oid(created + 1), 1 << 20, true).await).await;
    for at in 0..3 {
        catch_up(&cluster.nodes, at).await;
        let Zeo(mut reader) = Zeo::read_only(cluster.nodes.node(at))
            .await
            .expect("success");
        for (&oid, (tid, data)) in &site.objects {
            assert!(
                reader
                    .load(oid)
                    .await
                    .expect("success")
                    .expect("success")
                    .data
                    == data,
                "seed {seed}"
            );
            if data == BLOB {
                reader
                    .load_blob(oid, *tid, std::io::sink())
                    .await
                    .expect("success");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_takes_deletions_that_create_objects_after_spam_has_filled_it() {
    const SPAM_BYTES: usize = 200_000;
    let cluster = SmallCluster::start::<Zeo>().await;
    let connect = async || client::<Zeo>(&cluster.nodes, 0).await.0;
    let mut site = Site {
        client: connect().await,
        root: Tid::ZERO,
        objects: BTreeMap::new(),
    };
    let mut oids = (1..).map(Oid);
    let mut add = async |site: &mut Site| site.save(oids.next().unwrap(), SPAM_BYTES, false).await;
    // A writer that reconnects uses up the whole ration.
    fill(standby_core::texts::DISK_TOO_FULL, async || {
        site.client = connect().await;
        add(&mut site).await
    })
    .await;

    // These deletions have the same shape and size as the spam. The first one also has its connection.
    pack(&cluster.nodes);
    site.objects.pop_last();
    once_accepted(async || add(&mut site).await).await;
    fill(standby_core::texts::DISK_TOO_FULL, async || {
        add(&mut site).await
    })
    .await;
    let _spammer = std::mem::replace(&mut site.client, connect().await);
    site.objects.clear();
    once_accepted(async || add(&mut site).await).await;
    pack(&cluster.nodes);
    cluster.assert_freed_without_restart().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_freed_by_deleting_and_compacting() {
    Box::pin(fill_and_free_etcd(2)).await;
}

async fn fill_and_free_etcd(seed: u64) {
    let cluster = SmallCluster::start::<Etcd>().await;
    let mut rng = StdRng::seed_from_u64(seed);
    let mut writer = client::<Etcd>(&cluster.nodes, 0).await;
    // Few keys fill the volume with their history.
    let keys = [1, 50, u32::MAX][(seed % 3) as usize];
    let mut kept = 0;
    fill("database space exceeded", async || {
        let key = format!("junk/{}", rng.random_range(0..keys));
        writer
            .put(key, vec![1; rng.random_range(100_000..1_000_000)], None)
            .await?;
        writer.create(kept, value(kept)).await.map(|()| kept += 1)
    })
    .await;

    let deleted = writer
        .delete("junk/", Some(DeleteOptions::new().with_prefix()))
        .await;
    let revision = deleted
        .expect("the deletion is accepted")
        .header()
        .expect("success")
        .revision();
    writer
        .compact(revision, Some(CompactionOptions::new().with_physical()))
        .await
        .expect("success");

    cluster.assert_freed_without_restart().await;
    create_all(&mut writer, kept..kept + 1).await;
    for at in 0..3 {
        catch_up(&cluster.nodes, at).await;
        assert_holds::<Etcd>(&cluster.nodes, at, kept + 1).await;
    }
}

async fn restarted_primary_serves_reads_on_a_disk_without_a_free_byte<W: Workload>() {
    let mut cluster = SmallCluster::start::<W>().await;
    create_all(&mut client::<W>(&cluster.nodes, 0).await, 0..KEPT_KEYS).await;
    for disk in &cluster.disks {
        disk.fill(u64::MAX).expect("filled");
    }
    cluster.nodes.kill(0).expect("the node is running");
    cluster.nodes.start_node(0).await.expect("restart");
    take_over(&mut cluster.nodes, 0, 1).await;
    let mut reader = client::<W>(&cluster.nodes, 0).await;
    for key in 0..KEPT_KEYS {
        assert_eq!(reader.read(key).await.expect("read"), Some(value(key)));
    }

    for (at, disk) in cluster.disks.iter().enumerate() {
        disk.free().expect("freed");
        let freed = cluster
            .nodes
            .wait(at, "free space", |report| !report.disk_full);
        freed.await.expect("the node notices");
    }
    create_all(&mut reader, KEPT_KEYS..KEPT_KEYS + 1).await;
    assert_holds::<W>(&cluster.nodes, 0, KEPT_KEYS + 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_etcd_node_serves_reads_with_any_amount_of_free_space() {
    let large = vec![7; 1 << 20];
    for (written_mib, free_mib) in [(12, 0), (4, 9), (4, 20), (12, 30)] {
        let disk = Tmpfs::mount(448);
        let spec = ClusterSpec {
            nodes: 1,
            parent: Some(disk.path()),
            ..ClusterSpec::default()
        };
        let mut nodes = LoopbackCluster::start_with(binary(), spec).await.unwrap();
        let mut writer = client::<Etcd>(&nodes, 0).await;
        writer.put("doomed", "", None).await.unwrap();
        for key in 0..written_mib {
            writer.create(key, large.clone()).await.unwrap();
        }
        nodes.kill(0).unwrap();
        // Without a spare segment, the log competes for the space.
        for file in std::fs::read_dir(nodes.node(0).data_dir().join("log")).unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|kind| kind == "spare") {
                std::fs::remove_file(path).unwrap();
            }
        }
        disk.fill(free_bytes(&disk) - (free_mib << 20)).unwrap();

        nodes.start_node(0).await.unwrap();
        nodes.promote(0, true).await.unwrap();
        nodes.go_alone(0).await.unwrap();
        nodes.wait_serving(0).await.unwrap();
        let mut reader = client::<Etcd>(&nodes, 0).await;
        let context = || {
            format!(
                "{written_mib} MiB, {free_mib} free: {}",
                nodes.node(0).log_tail()
            )
        };
        for key in 0..written_mib {
            let read = reader.read(key).await;
            assert!(
                read.is_ok_and(|found| found.as_ref() == Some(&large)),
                "{}",
                context()
            );
        }
        // Later reads wait for a deletion, so it is refused unless it can be applied.
        let has_space = free_bytes(&disk) > DELETION_MIN_FREE_BYTES;
        let is_deleted = reader.delete("doomed", None).await.is_ok();
        assert!(is_deleted || !has_space, "{}", context());
        let count = reader.get("doomed", None).await.unwrap().count();
        assert_eq!(count, i64::from(!is_deleted), "{}", context());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_serves_reads_when_a_large_lease_expires_on_a_disk_without_a_free_byte() {
    const KEYS: i64 = 1_000;
    const TTL_S: u64 = 2;
    let disk = Tmpfs::mount(448);
    let spec = ClusterSpec {
        nodes: 1,
        parent: Some(disk.path()),
        ..ClusterSpec::default()
    };
    let mut nodes = LoopbackCluster::start_with(binary(), spec).await.unwrap();
    let mut writer = client::<Etcd>(&nodes, 0).await;
    let lease = writer.lease_grant(TTL_S.cast_signed(), None).await.unwrap();
    let (mut keeper, _answers) = writer.lease_keep_alive(lease.id()).await.unwrap();
    let renewals = tokio::spawn(async move {
        while keeper.keep_alive().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    for batch in 0..KEYS / 100 {
        let leased = || Some(PutOptions::new().with_lease(lease.id()));
        let puts = (0..100).map(|n| TxnOp::put(format!("leased/{batch}/{n}"), "", leased()));
        let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
        writer.txn(txn).await.unwrap();
    }
    disk.fill(u64::MAX).unwrap();
    renewals.abort();

    let count = async |reader: &mut Etcd| {
        let all = GetOptions::new().with_prefix().with_count_only();
        let read = reader.get("leased/", Some(all)).await;
        read.expect("reads go on").count()
    };
    for is_restarted in [false, true] {
        if is_restarted {
            nodes.kill(0).unwrap();
            nodes.start_node(0).await.unwrap();
            nodes.promote(0, true).await.unwrap();
            nodes.go_alone(0).await.unwrap();
            nodes.wait_serving(0).await.unwrap();
        }
        let mut reader = client::<Etcd>(&nodes, 0).await;
        tokio::time::sleep(Duration::from_secs(2 * TTL_S + 1)).await;
        assert_eq!(count(&mut reader).await, KEYS);
        let deleted = reader.delete("leased/", Some(DeleteOptions::new().with_prefix()));
        let refusal = deleted.await.unwrap_err().to_string();
        assert!(refusal.contains("database space exceeded"), "{refusal}");
        assert_eq!(count(&mut reader).await, KEYS);
    }

    disk.free().unwrap();
    let reader = client::<Etcd>(&nodes, 0).await;
    let has_expired = async || count(&mut reader.clone()).await == 0;
    let expiry = Polling::new(Duration::from_mins(1), 200).until("the expiry", has_expired);
    expiry.await.unwrap();
    assert_eq!(nodes.node(0).log().matches("node started").count(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_without_a_free_byte_refuses_a_forwarded_deletion() {
    const KEYS: i64 = 1_000;
    let disk = Tmpfs::mount(512);
    let mut nodes = start::<Etcd>(3).await;
    nodes.kill(0).unwrap();
    restart_on(&disk, &mut nodes, 0).await;
    take_over(&mut nodes, 0, 1).await;
    let mut primary = client::<Etcd>(&nodes, 0).await;
    for batch in 0..KEYS / 100 {
        let puts = (0..100).map(|n| TxnOp::put(format!("old/{batch}/{n}"), "", None));
        let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
        primary.txn(txn).await.unwrap();
    }
    let mut follower = nodes.ha_client(1).await.unwrap();
    disk.fill(u64::MAX).unwrap();
    let is_full = nodes.wait(0, "a full disk", |report| report.disk_full);
    is_full.await.unwrap();
    // The next poll may be the first to see the last byte gone.
    tokio::time::sleep(Duration::from_secs(2)).await;

    let all = || Some(DeleteOptions::new().with_prefix());
    for writer in [&mut follower, &mut primary] {
        let refusal = writer.delete("old/", all()).await.unwrap_err().to_string();
        assert!(refusal.contains("database space exceeded"), "{refusal}");
        assert!(refusal.contains("expand the volume"), "{refusal}");
    }
    let count = GetOptions::new().with_prefix().with_count_only();
    let read = primary.get("old/", Some(count)).await;
    assert_eq!(read.expect("reads go on").count(), KEYS);
    // A command that deletes no key reaches the state.
    let missing = follower.user_delete("nobody").await.unwrap_err();
    assert!(missing.to_string().contains("not found"), "{missing}");

    disk.free().unwrap();
    let has_space = nodes.wait(0, "free space", |report| !report.disk_full);
    has_space.await.unwrap();
    let deleted = follower.delete("old/", all()).await.unwrap();
    assert_eq!(deleted.deleted(), KEYS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_that_cannot_expire_on_a_full_disk_is_renewed_and_keeps_its_stream() {
    const TTL_S: i64 = 2;
    let disk = Tmpfs::mount(448);
    let spec = ClusterSpec {
        nodes: 1,
        parent: Some(disk.path()),
        ..ClusterSpec::default()
    };
    let nodes = LoopbackCluster::start_with(binary(), spec).await.unwrap();
    let mut writer = client::<Etcd>(&nodes, 0).await;
    let healthy = writer.lease_grant(600, None).await.unwrap().id();
    let lapsed = writer.lease_grant(TTL_S, None).await.unwrap().id();
    let (mut keeper, _answers) = writer.lease_keep_alive(lapsed).await.unwrap();
    let renewals = tokio::spawn(async move {
        while keeper.keep_alive().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    disk.fill(u64::MAX).unwrap();
    let (mut keeper, mut answers) = writer.lease_keep_alive(lapsed).await.unwrap();
    renewals.abort();
    tokio::time::sleep(Duration::from_secs(2 * TTL_S.unsigned_abs() + 1)).await;

    // No client has been notified that the lease is gone.
    let left = writer.lease_time_to_live(lapsed, None).await.unwrap();
    assert_eq!((left.ttl(), left.granted_ttl()), (0, TTL_S));
    keeper.keep_alive().await.unwrap();
    let answer = answers.message().await.expect("the stream stays open");
    assert_eq!(answer.unwrap().ttl(), TTL_S);

    disk.free().unwrap();
    let has_expired = async || {
        let left = writer.clone().lease_time_to_live(lapsed, None).await;
        left.unwrap().ttl() == -1
    };
    let expiry = Polling::new(Duration::from_mins(1), 200).until("the expiry", has_expired);
    expiry.await.unwrap();
    keeper.keep_alive().await.unwrap();
    assert_eq!(answers.message().await.unwrap().unwrap().ttl(), 0);
    let left = writer.lease_time_to_live(healthy, None).await.unwrap();
    assert!(left.ttl() > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "fills many volumes; runs with --full"]
async fn volumes_that_were_filled_in_other_ways_are_freed() {
    for seed in 3..6 {
        Box::pin(fill_and_free_zeo(seed)).await;
        Box::pin(fill_and_free_etcd(seed)).await;
    }
}
