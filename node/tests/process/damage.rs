//! Bit flips on a volume. A node whose log is damaged below its durable index neither leads nor
//! acknowledges; once a primary has all the data, it discards its volume and returns empty. A
//! damaged state is rebuilt.

use std::path::{Path, PathBuf};

use standby_control::v1::FeedSourceKind;
use standby_testkit::LoopbackCluster;
use standby_zeo_protocol::{Oid, Tid};

use crate::support::{
    assert_holds, catch_up, client, create_all, database, flip_bits, shut_down, start, take_over,
    value,
};
use crate::workload::{Workload, Zeo};

for_each_interface!(
    node_with_a_damaged_log_discards_its_volume_and_resyncs,
    node_with_a_damaged_state_rebuilds_it_from_its_log,
    only_copy_sends_a_snapshot_in_place_of_a_damaged_log_entry,
    node_without_its_log_discards_its_volume_and_resyncs,
    only_copy_replays_a_torn_journal_but_refuses_a_damaged_one,
);

/// Flips a bit in the first entry of the oldest segment.
pub fn damage_log(data_dir: &Path) {
    let segments = std::fs::read_dir(data_dir.join("log")).expect("open the log directory");
    let oldest = segments
        .map(|file| file.expect("list the log directory").path())
        .filter(|path| path.extension().is_some_and(|kind| kind == "segment"))
        .min()
        .expect("a segment exists");
    let first = usize::try_from(standby_store::log::FRAMES_START).expect("fits a usize");
    flip_bits(&oldest, first + 16, 1);
}

fn quarantine(cluster: &LoopbackCluster, at: usize) -> PathBuf {
    cluster.node(at).data_dir().join("engine.damaged")
}

async fn wait_quarantine_removed(cluster: &LoopbackCluster, at: usize) {
    let removed = cluster.wait(at, "no quarantine", |_| !quarantine(cluster, at).exists());
    removed.await.expect("the replaced state is removed");
}

/// Starts a node as the only copy.
pub async fn serve_alone(cluster: &mut LoopbackCluster, at: usize) {
    cluster.start_node(at).await.expect("start");
    cluster.promote(at, true).await.expect("promote");
    cluster.go_alone(at).await.expect("go alone");
    cluster.wait_serving(at).await.expect("the primary serves");
}

/// Restarts a follower with a state that its log cannot rebuild.
async fn restart_without_log(cluster: &mut LoopbackCluster, at: usize) {
    catch_up(cluster, at).await;
    shut_down(cluster, at);
    let data = cluster.node(at).data_dir();
    // The repaired log begins after the state.
    damage_log(data);
    crate::repair::repair_standalone(data, &[]).expect("repaired without loss");
    cluster.start_node(at).await.expect("restart");
}

/// Three nodes that have applied 50 keys.
pub async fn used_cluster<W: Workload>() -> LoopbackCluster {
    let cluster = start::<W>(3).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..50).await;
    catch_up(&cluster, 2).await;
    cluster
}

async fn node_with_a_damaged_log_discards_its_volume_and_resyncs<W: Workload>() {
    let mut cluster = used_cluster::<W>().await;
    let before = cluster.id(2).await.expect("the node reports its ID");
    // A kill before the first checkpoint would leave an empty state, which is not quarantined.
    shut_down(&mut cluster, 2);
    damage_log(cluster.node(2).data_dir());

    let exit = cluster.run_until_exit(2).await.expect("the node exits");
    assert!(!exit.success());
    assert!(
        !cluster.node(2).data_dir().join("engine").exists(),
        "the state is discarded with the log"
    );
    assert!(quarantine(&cluster, 2).exists());
    cluster.start_node(2).await.expect("restart");
    let after = cluster.id(2).await.expect("the node reports its ID");
    assert_eq!(after.name, before.name);
    assert_ne!(after.volume, before.volume, "the node has a new volume ID");
    cluster.pair_with(2).await.expect("the node resyncs");
    catch_up(&cluster, 2).await;
    assert_holds::<W>(&cluster, 2, 50).await;
}

async fn node_with_a_damaged_state_rebuilds_it_from_its_log<W: Workload>() {
    let mut cluster = used_cluster::<W>().await;
    let before = cluster.id(2).await.expect("the node reports its ID");
    shut_down(&mut cluster, 2);
    let engine = cluster.node(2).data_dir().join(W::ENGINE_DIR);
    // The pointer to a keyspace's live files; each keyspace has one.
    flip_bits(&database(&engine).join("keyspaces/1/current"), 0, 0x80);

    cluster.start_node(2).await.expect("start");
    catch_up(&cluster, 2).await;
    assert_eq!(
        cluster.id(2).await.expect("the node reports its ID"),
        before
    );
    assert!(cluster.node(2).log().contains("the state is damaged"));
    assert_holds::<W>(&cluster, 2, 50).await;
    shut_down(&mut cluster, 2);
    cluster.start_node(2).await.expect("restart");
    wait_quarantine_removed(&cluster, 2).await;
}

async fn only_copy_sends_a_snapshot_in_place_of_a_damaged_log_entry<W: Workload>() {
    for is_subscriber in [false, true] {
        let mut cluster = start::<W>(2).await;
        create_all(&mut client::<W>(&cluster, 0).await, 0..5).await;
        cluster.kill(1).expect("the node is running");
        std::fs::remove_dir_all(cluster.node(1).data_dir()).expect("wipe the volume");
        // The restart drops the entries from memory.
        cluster.kill(0).expect("the node is running");
        serve_alone(&mut cluster, 0).await;
        catch_up(&cluster, 0).await;
        damage_log(cluster.node(0).data_dir());

        let at = if is_subscriber {
            let sources = vec![cluster.feed_source(0, FeedSourceKind::Home)];
            cluster.add_never_promoted(sources).await.expect("start")
        } else {
            cluster.start_node(1).await.expect("start");
            1
        };
        catch_up(&cluster, at).await;
        create_all(&mut client::<W>(&cluster, 0).await, 5..10).await;
        catch_up(&cluster, at).await;
        assert_holds::<W>(&cluster, at, 10).await;
        assert!(cluster.node(0).log().contains("entry 1 is damaged"));
        let reported = cluster.wait_scrub(0, |scrub| !scrub.findings.is_empty());
        reported.await.expect("the failed read starts a scrub");
    }
}

async fn node_without_its_log_discards_its_volume_and_resyncs<W: Workload>() {
    let mut cluster = used_cluster::<W>().await;
    let before = cluster.id(2).await.expect("the node reports its ID");
    cluster.kill(2).expect("the node is running");
    std::fs::remove_dir_all(cluster.node(2).data_dir().join("log")).expect("remove the log");

    cluster.run_until_exit(2).await.expect("the node exits");
    assert!(
        cluster
            .node(2)
            .log()
            .contains("every file of the log is missing")
    );
    cluster.start_node(2).await.expect("restart");
    assert_ne!(cluster.id(2).await.expect("an ID").volume, before.volume);
    catch_up(&cluster, 2).await;
    assert_holds::<W>(&cluster, 2, 50).await;
}

async fn only_copy_replays_a_torn_journal_but_refuses_a_damaged_one<W: Workload>() {
    let mut cluster = start::<W>(2).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..5).await;
    restart_without_log(&mut cluster, 1).await;
    let database = database(&cluster.node(1).data_dir().join(W::ENGINE_DIR));
    let journal = database.join("0.jnl");
    let mark = database.join("synced-0.sealed");
    let earlier_mark = std::fs::read(&mark).expect("read the sync mark");
    create_all(&mut client::<W>(&cluster, 0).await, 5..10).await;
    catch_up(&cluster, 1).await;
    shut_down(&mut cluster, 1);
    cluster.kill(0).expect("the node is running");
    serve_alone(&mut cluster, 1).await;
    // A primary would wait for a switchover before it shuts down.
    cluster.kill(1).expect("the node is running");
    cluster.start_node(1).await.expect("restart");
    shut_down(&mut cluster, 1);
    // The last batch's checksum.
    let length = std::fs::read(&journal).expect("read the journal").len();
    flip_bits(&journal, length - 5, 1);

    let exit = cluster.run_until_exit(1).await.expect("the node exits");
    let log = cluster.node(1).log_tail();
    assert!(
        !exit.success() && log.contains("before its last sync"),
        "{log}"
    );

    // A power loss during the sync leaves the earlier mark.
    std::fs::write(&mark, earlier_mark).expect("write the sync mark");
    serve_alone(&mut cluster, 1).await;
    assert_holds::<W>(&cluster, 1, 10).await;
}

/// A file below `dir` with exactly this content.
pub fn find_file(dir: &Path, content: &[u8]) -> Option<PathBuf> {
    std::fs::read_dir(dir).ok()?.find_map(|entry| {
        let path = entry.ok()?.path();
        let matches = std::fs::read(&path).is_ok_and(|found| found == content);
        find_file(&path, content).or(matches.then_some(path))
    })
}

/// Flips a bit in the last occurrence of `text` in a ZEO node's record file. The first may be
/// accidental: `value-3` matches `value-37` if its checksum begins with `7`.
pub fn damage_record(data_dir: &Path, text: &str) {
    let files = std::fs::read_dir(data_dir.join("engine/records")).expect("list the records");
    let found = files.into_iter().find_map(|file| {
        let path = file.ok()?.path();
        let bytes = std::fs::read(&path).ok()?;
        let at = bytes
            .windows(text.len())
            .rposition(|window| window == text.as_bytes());
        Some((path, at?))
    });
    let (path, at) = found.expect("a record has the text");
    flip_bits(&path, at, 1);
}

/// Commits the objects 0 and 1, each with its [`value`] as a blob.
pub async fn commit_blobs(cluster: &LoopbackCluster) -> Tid {
    let Zeo(mut writer) = client(cluster, 0).await;
    let id = writer.begin();
    for key in 0..2 {
        let store = (Oid(key), Tid::ZERO, &b"record"[..]);
        let content = value(key);
        writer
            .store_blob(id, store, &content[..])
            .await
            .expect("upload");
    }
    writer.vote(id).await.expect("vote");
    writer.finish(id).await.expect("acknowledged")
}

async fn load_blob(cluster: &LoopbackCluster, at: usize, key: u64, tid: Tid) -> Option<Vec<u8>> {
    let Zeo(mut reader) = Zeo::read_only(cluster.node(at)).await.expect("connect");
    let mut content = Vec::new();
    reader.load_blob(Oid(key), tid, &mut content).await.ok()?;
    Some(content)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_damaged_blobs_on_two_nodes_leave_an_intact_copy_of_each() {
    let mut cluster = start::<Zeo>(2).await;
    let tid = commit_blobs(&cluster).await;
    for (primary, standby) in [(0, 1), (1, 0)] {
        restart_without_log(&mut cluster, standby).await;
        cluster.step_down(primary).await.expect("step down");
        take_over(&mut cluster, standby, primary).await;
    }
    catch_up(&cluster, 1).await;
    let blobs = [0, 1].map(|at| cluster.node(at).data_dir().join("engine/blobs"));
    let damaged = [0, 1].map(|at| {
        let file = find_file(&blobs[at], &value(at as u64)).expect("the blob's file");
        flip_bits(&file, 0, 1);
        file
    });

    assert_eq!(load_blob(&cluster, 1, 1, tid).await, None);
    let log = cluster.node(1).log_tail();
    assert!(log.contains("fatal error, exiting"), "{log}");
    cluster.wait_for_exit(1).expect("the node exits");
    cluster
        .run_until_exit(1)
        .await
        .expect("the node discards its volume");
    // The resync passes the primary's loss on, and no restart counts as a repair.
    for _ in 0..2 {
        cluster.start_node(1).await.expect("restart");
        catch_up(&cluster, 1).await;
        for at in 0..2 {
            let reported = cluster.wait_scrub(at, |scrub| !scrub.findings.is_empty());
            reported.await.expect("a loss starts a scrub");
            assert_eq!(load_blob(&cluster, at, 0, tid).await, None);
            assert_eq!(load_blob(&cluster, at, 1, tid).await, Some(value(1)));
        }
        assert!(cluster.node(1).log().contains("keeping the quarantined"));
        cluster.kill(1).expect("the node is running");
    }

    let kept = find_file(&quarantine(&cluster, 1).join("blobs"), &value(0));
    let kept = kept.expect("the last intact copy");
    cluster.start_node(1).await.expect("restart");
    let name = damaged[0].strip_prefix(&blobs[0]).expect("a blob");
    for file in blobs.iter().map(|dir| dir.join(name)) {
        std::fs::create_dir_all(file.parent().expect("a directory")).expect("create");
        std::fs::copy(&kept, file).expect("repair the blob");
    }
    wait_quarantine_removed(&cluster, 1).await;
    for key in 0..2 {
        assert_eq!(load_blob(&cluster, 1, key, tid).await, Some(value(key)));
    }
}
