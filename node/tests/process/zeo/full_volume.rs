//! A standalone node whose volume is down to its reserve, which is 96 MiB here.

use std::fs;

use standby_core::texts::DISK_TOO_FULL;
use standby_store::disk::disk_space;
use standby_testkit::{Polling, Tmpfs};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientError};

use super::client::{TIMEOUT, Zeo};
use super::standalone::{start, terminate};
use crate::damage::damage_log;
use crate::repair::repair_standalone;
use crate::workload::Workload as _;

const LISTEN: &[&str] = &["--client-listen=127.0.0.1:0"];
const RECORD: &[u8] = b"capp\nPage\n.N.";
const BALLAST: &str = "ballast";

/// Fills the disk until `mib` MiB are free.
fn leave_free(disk: &Tmpfs, mib: u64) {
    let bytes = disk_space(disk.path()).expect("mounted").free_bytes - (mib << 20);
    let file = fs::File::create(disk.path().join(BALLAST)).expect("create the file");
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes).expect("allocate");
}

/// Votes on an upload, which may not use the reserve.
async fn try_upload(client: &mut Client) -> Result<(), ClientError> {
    let id = client.begin();
    client
        .store_blob(id, (Oid(99), Tid::ZERO, RECORD), &b"blob"[..])
        .await?;
    client.vote(id).await?;
    client.abort(id).await
}

/// Waits until the node has noticed that its disk is full, and returns its refusal.
async fn await_refusal(client: &mut Client) -> String {
    let refused =
        Polling::new(TIMEOUT, 20).find("a refusal", async || Ok(try_upload(client).await.err()));
    let refusal = refused.await.expect("the disk is full").to_string();
    assert!(refusal.contains(DISK_TOO_FULL), "{refusal}");
    refusal
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_commits_use_up_the_ration_of_a_connection() {
    let disk = Tmpfs::mount(512);
    let (_node, address) = start(&disk.path().join("data"), LISTEN).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    let mut serial = client
        .commit(&[(Oid::ROOT, Tid::ZERO, RECORD)])
        .await
        .unwrap();
    // The first ration ends at 80 MiB.
    leave_free(&disk, 86);
    await_refusal(&mut client).await;
    let record = [RECORD, &vec![0; 100_000]].concat();
    for _ in 0..100 {
        let conflict = client.commit(&[(Oid::ROOT, Tid::ZERO, &record)]).await;
        let conflict = conflict.unwrap_err().to_string();
        assert!(conflict.contains("ConflictError"), "{conflict}");
    }
    serial = client
        .commit(&[(Oid::ROOT, serial, &record)])
        .await
        .unwrap();

    // Commits still leave a part of the ration to other connections.
    while let Ok(tid) = client.commit(&[(Oid::ROOT, serial, &record)]).await {
        serial = tid;
    }
    let Zeo(mut other) = Zeo::connect_to(&address).await.unwrap();
    other.commit(&[(Oid::ROOT, serial, &record)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_right_after_a_pack_sees_the_freed_space() {
    let disk = Tmpfs::mount(512);
    let (_node, address) = start(&disk.path().join("data"), LISTEN).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    let mut serial = client
        .commit(&[(Oid::ROOT, Tid::ZERO, RECORD)])
        .await
        .unwrap();
    for _ in 0..4 {
        leave_free(&disk, 70);
        await_refusal(&mut client).await;
        // The ballast stands for what the pack frees.
        fs::remove_file(disk.path().join(BALLAST)).unwrap();
        client
            .call("pack_days", (0_u32, true, false))
            .await
            .unwrap();
        serial = client.commit(&[(Oid::ROOT, serial, RECORD)]).await.unwrap();
        try_upload(&mut client).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_after_a_repair_names_the_kept_log_whose_removal_ends_it() {
    let disk = Tmpfs::mount(512);
    let data = disk.path().join("data");
    let (node, address) = start(&data, LISTEN).await;
    let mut client = Zeo::connect_to(&address).await.unwrap();
    crate::support::create_all(&mut client, 0..5).await;
    terminate(node).await;
    damage_log(&data);
    leave_free(&disk, 100);
    repair_standalone(&data, &[]).unwrap();

    let (_node, address) = start(&data, LISTEN).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.unwrap();
    let refusal = await_refusal(&mut client).await;
    assert!(refusal.contains("kept log.damaged in"), "{refusal}");
    fs::remove_dir_all(data.join("log.damaged")).unwrap();
    try_upload(&mut client).await.unwrap();
}
