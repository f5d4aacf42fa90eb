//! `repair` for a state that is damaged or quarantined, and that no log can rebuild.

use etcd_client::{Client, ConnectOptions, GetOptions, PutOptions};

use standby_etcd::state::{EtcdState, HOT_KEYS_FROM};
use standby_interface::StateMachine as _;
use standby_store::engine::{FjallEngine, FjallOptions};
use standby_store::log::Log;
use standby_zeo_protocol::{Oid, Tid};

use super::*;
use crate::support::contents;
use crate::workload::Zeo;

for_each_interface!(quarantined_state_comes_back_once_its_source_is_gone);

/// Also passes the flag that only a state with doubtful users needs.
const ACCEPT_AUTH_OFF: &str = "--accept-data-loss, --accept-auth-off";
const LARGE_KEYS: u64 = 20;

/// Leaves a log that begins after the state, and returns the state's database.
fn release_log<W: Workload>(data: &Path, id: &NodeId) -> PathBuf {
    damage_log(data);
    assert_says(&repair(data, id, "").expect("repaired"), "without loss");
    database(&data.join(W::ENGINE_DIR))
}

/// Applies the rest of the log to the engine `dir` in tables, as versions up to 0.9.0 did. Each entry
/// gets its own batch in the journal.
fn apply_to_tables(data: &Path, dir: &Path) {
    let engine = FjallEngine::open(dir, &FjallOptions::with_hot_keys_from(HOT_KEYS_FROM));
    let state = EtcdState::open(std::sync::Arc::new(engine.expect("open the engine")));
    let mut state = state.expect("open the state");
    let log = standby_store::disk::DirectoryDisk::open(&data.join("log")).expect("open the log");
    let applied = Log::salvage_on(&log, state.applied(), &mut |entry| {
        assert_eq!(state.replay(&[entry]).expect("apply"), 1);
        Ok(())
    });
    applied.expect("read the log");
    state.checkpoint().expect("sync");
}

/// Replaces the state of a stopped node, whose log is whole, by one in tables.
fn rebuild_in_tables(data: &Path) {
    FjallEngine::destroy(&data.join("engine")).expect("remove the state");
    apply_to_tables(data, &data.join("engine"));
}

/// Flips a bit in each of the files in `dir` that contain `text`, and returns their number.
pub(super) fn damage_text(dir: &Path, text: &[u8]) -> usize {
    let files = fs::read_dir(dir)
        .expect("list")
        .map(|entry| entry.expect("list").path());
    let damage = |file: PathBuf| {
        let bytes = fs::read(&file).ok()?;
        flip_bits(
            &file,
            bytes
                .windows(text.len())
                .position(|window| window == text)?,
            1,
        );
        Some(())
    };
    files.filter_map(damage).count()
}

fn large_value(key: u64) -> Vec<u8> {
    let mut bytes = format!("<{key}>").into_bytes();
    bytes.resize(1 << 20, b'.');
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_etcd_table_loses_only_its_block() {
    Box::pin(damaged_etcd_value_is_the_only_loss(
        true,
        "keyspaces/1/tables",
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_etcd_segment_loses_only_its_record() {
    Box::pin(damaged_etcd_value_is_the_only_loss(false, "segments")).await;
}

async fn damaged_etcd_value_is_the_only_loss(has_tables: bool, values_dir: &str) {
    let mut cluster = start::<Client>(2).await;
    let mut writer = client::<Client>(&cluster, 0).await;
    for key in 0..LARGE_KEYS {
        writer.create(key, large_value(key)).await.expect("written");
    }
    catch_up(&cluster, 1).await;
    let id = cluster.id(1).await.expect("an ID");
    shut_down(&mut cluster, 1);
    cluster.kill(0).expect("the node is running");
    let data = cluster.node(1).data_dir().to_owned();
    if has_tables {
        rebuild_in_tables(&data);
    }
    let database = release_log::<Client>(&data, &id);
    write_to_log_only::<Client>(&mut cluster, &data, LARGE_KEYS..LARGE_KEYS + 2).await;
    // Key 7 has revision 9. A table's value is also in the journal.
    assert!(damage_text(&database.join(values_dir), b"<7>") > 0);
    damage_text(&database, b"<7>");

    let before = replaceable(&data);
    let refusal = repair(&data, &id, "").expect_err("refused");
    assert_says(&refusal, "revisions 9-9 are missing");
    assert_says(&refusal, "mod revision is at most");
    assert!(before == replaceable(&data), "the volume was changed");
    let report = repair(&data, &id, ACCEPT_AUTH_OFF).expect("repaired");
    assert_says(&report, "old-engine.damaged");
    assert!(
        super::database(&data.join("old-engine.damaged"))
            .join("version")
            .exists()
    );
    assert!(FjallEngine::has_segments(&data.join("engine")));
    assert_says(&repair(&data, &id, "").expect("run"), "nothing to salvage");

    force_promotion(&mut cluster, &id).await;
    let kept = (0..LARGE_KEYS).filter(|key| *key != 7);
    let mut expected: BTreeMap<_, _> = kept.map(|key| (key, large_value(key))).collect();
    expected.extend((LARGE_KEYS..LARGE_KEYS + 2).map(|key| (key, value(key))));
    assert!(contents::<Client>(&cluster, 1).await == expected);
    let mut reader = client::<Client>(&cluster, 1).await;
    let old = reader
        .get("a", Some(GetOptions::new().with_revision(9)))
        .await;
    assert_says(&old.expect_err("refused").to_string(), "compacted");
    let header = reader.get("a", None).await.expect("read").take_header();
    assert!(header.expect("a header").revision() > 1_000_000_000);

    // A node that still has the lost key must not keep it.
    cluster.start_node(0).await.expect("start");
    cluster.pair_with(0).await.expect("the node resyncs");
    catch_up(&cluster, 0).await;
    assert!(contents::<Client>(&cluster, 0).await == expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_fills_in_for_a_damaged_etcd_record_that_was_applied() {
    for lost in [KEYS + 3, 2 * KEYS - 1] {
        let (mut cluster, data, id) = only_copy::<Client>().await;
        let database = release_log::<Client>(&data, &id);
        serve_alone(&mut cluster, 1).await;
        create_all(&mut client::<Client>(&cluster, 1).await, KEYS..2 * KEYS).await;
        shut_down(&mut cluster, 1);
        assert_eq!(damage_text(&database.join("segments"), &value(lost)), 1);

        assert_says(&repair(&data, &id, "").expect("repaired"), "without loss");
        serve_alone(&mut cluster, 1).await;
        assert_holds::<Client>(&cluster, 1, 2 * KEYS).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_fills_in_for_a_damaged_etcd_journal() {
    for has_tables in [true, false] {
        let (mut cluster, data, id) = only_copy::<Client>().await;
        if has_tables {
            rebuild_in_tables(&data);
        }
        let database = release_log::<Client>(&data, &id);
        if has_tables {
            write_to_log_only::<Client>(&mut cluster, &data, KEYS..2 * KEYS).await;
            apply_to_tables(&data, &data.join("engine"));
        } else {
            serve_alone(&mut cluster, 1).await;
            create_all(&mut client::<Client>(&cluster, 1).await, KEYS..2 * KEYS).await;
            shut_down(&mut cluster, 1);
        }
        // With segments, the last checkpoint has the revision.
        let revision = (2 * KEYS + 1).to_be_bytes();
        let text = if has_tables {
            value(KEYS + 1)
        } else {
            [&b"mrevision"[..], &revision].concat()
        };
        assert_eq!(damage_text(&database, &text), 1);

        assert_start_advises_repair(&mut cluster).await;
        assert_says(&repair(&data, &id, "").expect("repaired"), "without loss");
        serve_alone(&mut cluster, 1).await;
        assert_holds::<Client>(&cluster, 1, 2 * KEYS).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_etcd_manifest_keeps_every_key() {
    let (mut cluster, data, id) = only_copy::<Client>().await;
    let database = release_log::<Client>(&data, &id);
    fs::remove_file(database.join("keyspaces/1/current")).expect("remove");
    // Its view lists another complete node, so it quarantines the state.
    cluster.start_node(1).await.expect("start");
    shut_down(&mut cluster, 1);
    assert!(data.join("engine.damaged").exists());
    assert_says(&repair(&data, &id, "").expect_err("refused"), "manifest");
    repair(&data, &id, ACCEPT).expect("repaired");
    force_promotion(&mut cluster, &id).await;
    assert_holds::<Client>(&cluster, 1, KEYS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_lease_is_granted_again_and_auth_goes_off_only_by_request() {
    for (lost, stays_on) in [(&b"l\0\0\0\0\0\0\0\x2a"[..], true), (b"authEnabled", false)] {
        let mut cluster = start::<Client>(2).await;
        let mut admin = client::<Client>(&cluster, 0).await;
        let lease = etcd_client::LeaseGrantOptions::new().with_id(42);
        admin.lease_grant(600, Some(lease)).await.expect("granted");
        let leased = Some(PutOptions::new().with_lease(42));
        admin.put("lock", "held", leased).await.expect("written");
        admin.user_add("root", "secret", None).await.expect("added");
        admin
            .user_grant_role("root", "root")
            .await
            .expect("granted");
        admin.auth_enable().await.expect("enabled");
        catch_up(&cluster, 1).await;
        let id = cluster.id(1).await.expect("an ID");
        shut_down(&mut cluster, 1);
        cluster.kill(0).expect("the node is running");
        let data = cluster.node(1).data_dir().to_owned();
        rebuild_in_tables(&data);
        assert_eq!(damage_text(&release_log::<Client>(&data, &id), lost), 1);

        if stays_on {
            let report = repair(&data, &id, ACCEPT).expect("repaired");
            assert_says(&report, "lease 000000000000002a is lost");
        } else {
            let refusal = repair(&data, &id, ACCEPT).expect_err("refused");
            assert_says(&refusal, "--accept-auth-off");
            repair(&data, &id, ACCEPT_AUTH_OFF).expect("repaired");
        }
        force_promotion(&mut cluster, &id).await;
        let mut reader = client::<Client>(&cluster, 1).await;
        assert_eq!(reader.get("lock", None).await.is_err(), stays_on);
        if stays_on {
            let root = ConnectOptions::new().with_user("root", "secret");
            let connected = Client::connect([cluster.client_url(1)], Some(root)).await;
            reader = connected.expect("the password works");
            reader.lease_revoke(42).await.expect("the lease exists");
            assert_eq!(reader.get("lock", None).await.expect("read").count(), 0);
        }
    }
}

async fn quarantined_state_comes_back_once_its_source_is_gone<W: Workload>() {
    let (mut cluster, data, _) = only_copy::<W>().await;
    cluster.start_node(0).await.expect("start");
    cluster.promote(0, true).await.expect("promote");
    cluster.go_alone(0).await.expect("go alone");
    damage_log(&data);
    cluster
        .run_until_exit(1)
        .await
        .expect("it discards its volume");
    assert!(data.join("engine.damaged").exists());
    cluster.kill(0).expect("the node is running");
    cluster.start_node(1).await.expect("start");
    let id = cluster.id(1).await.expect("an ID");
    shut_down(&mut cluster, 1);

    assert_says(&repair(&data, &id, "").expect_err("refused"), "quarantined");
    repair(&data, &id, ACCEPT).expect("repaired");
    assert_says(&repair(&data, &id, "").expect("run"), "nothing to salvage");
    force_promotion(&mut cluster, &id).await;
    assert_holds::<W>(&cluster, 1, KEYS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_index_is_rebuilt_from_the_record_files() {
    for keeps_position in [true, false] {
        let (mut cluster, data, id) = only_copy::<Zeo>().await;
        let database = release_log::<Zeo>(&data, &id);
        if keeps_position {
            write_to_log_only::<Zeo>(&mut cluster, &data, KEYS..2 * KEYS).await;
            fs::remove_file(database.join("keyspaces/2/current")).expect("remove");
        } else {
            fs::write(database.join("0.jnl"), "damaged").expect("write");
        }
        if keeps_position {
            assert_start_advises_repair(&mut cluster).await;
            assert_says(&repair(&data, &id, "").expect("repaired"), "without loss");
            serve_alone(&mut cluster, 1).await;
        } else {
            assert_says(&repair(&data, &id, "").expect_err("refused"), "position");
            repair(&data, &id, ACCEPT).expect("repaired");
            force_promotion(&mut cluster, &id).await;
        }
        let keys = if keeps_position { 2 * KEYS } else { KEYS };
        create_all(&mut client::<Zeo>(&cluster, 1).await, keys..keys + 1).await;
        assert_holds::<Zeo>(&cluster, 1, keys + 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_zeo_index_keeps_the_record_files_and_counts_as_packed() {
    let (mut cluster, data, id) = only_copy::<Zeo>().await;
    release_log::<Zeo>(&data, &id);
    write_to_log_only::<Zeo>(&mut cluster, &data, KEYS..KEYS).await;
    fs::remove_dir_all(data.join("engine/index")).expect("remove the index");
    assert_start_advises_repair(&mut cluster).await;

    assert_says(
        &repair(&data, &id, ACCEPT).expect("repaired"),
        "counts as packed",
    );
    force_promotion(&mut cluster, &id).await;
    assert_holds::<Zeo>(&cluster, 1, KEYS).await;
    let Zeo(mut reader) = client(&cluster, 1).await;
    let undoable = reader.call("undoLog", (0, 100)).await.expect("listed");
    let undoable = undoable.as_slice().expect("a list");
    assert_eq!(
        undoable.len(),
        1,
        "only the transaction that begins the new history"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_zeo_record_file_is_not_quarantined_again_after_its_salvage() {
    let (mut cluster, data, id) = only_copy::<Zeo>().await;
    release_log::<Zeo>(&data, &id);
    let file = data.join("engine/records/0000000000.records");
    let bytes = fs::read(&file).expect("read");
    fs::write(&file, &bytes[..bytes.len() - 8]).expect("write");
    // Its view lists another complete node, which will never return.
    cluster.start_node(1).await.expect("start");
    shut_down(&mut cluster, 1);
    assert!(data.join("engine.damaged").exists());

    assert_says(
        &repair(&data, &id, ACCEPT).expect("repaired"),
        "0.records is damaged",
    );
    force_promotion(&mut cluster, &id).await;
    let mut reader = client::<Zeo>(&cluster, 1).await;
    assert_eq!(reader.read(0).await.expect("intact"), Some(value(0)));
    assert!(reader.read(KEYS - 1).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_waits_for_a_resync_keeps_the_records_beyond_its_outdated_index() {
    let (mut cluster, data, id) = only_copy::<Zeo>().await;
    let index = data.join("engine/index");
    let older = data.with_extension("index");
    run(Command::new("cp").arg("-a").args([&index, &older])).expect("copy the index");
    serve_alone(&mut cluster, 1).await;
    create_all(&mut client::<Zeo>(&cluster, 1).await, KEYS..2 * KEYS).await;
    shut_down(&mut cluster, 1);
    release_log::<Zeo>(&data, &id);
    fs::remove_dir_all(&index).expect("remove the index");
    fs::rename(older, index).expect("restore the index");

    cluster.start_node(1).await.expect("start");
    assert_says(
        &cluster.fresh_report(1).await.expect("a report").doubt,
        "lost",
    );
    shut_down(&mut cluster, 1);
    assert_says(
        &repair(&data, &id, ACCEPT).expect("repaired"),
        "different moments",
    );
    force_promotion(&mut cluster, &id).await;
    assert_holds::<Zeo>(&cluster, 1, 2 * KEYS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scans a 64 MiB log many times; part of the full tier"]
async fn damaged_zeo_stage_is_refilled_from_the_log_or_ends_it() {
    for is_logged in [true, false] {
        let mut cluster = start::<Zeo>(3).await;
        create_all(&mut client::<Zeo>(&cluster, 0).await, 0..KEYS).await;
        catch_up(&cluster, 2).await;
        let id = cluster.id(2).await.expect("an ID");
        let data = cluster.node(2).data_dir().to_owned();
        shut_down(&mut cluster, 2);
        release_log::<Zeo>(&data, &id);
        cluster.start_node(2).await.expect("start");

        // The replica's state ends between the stage and the commit, and its log has both.
        let engine = data.join("engine");
        let copy = data.with_extension("engine");
        let Zeo(mut writer) = client(&cluster, 0).await;
        let transaction = writer.begin();
        let large = large_value(KEYS);
        writer.store(transaction, (Oid(KEYS), Tid::ZERO, &large));
        writer.vote(transaction).await.expect("vote");
        let has_stage = |_: &_| engine.join("stages/0.stage").exists();
        cluster.wait(2, "a stage", has_stage).await.expect("staged");
        shut_down(&mut cluster, 2);
        run(Command::new("cp").arg("-a").args([&engine, &copy])).expect("copy the state");
        writer.finish(transaction).await.expect("acknowledged");
        cluster.start_node(2).await.expect("start");
        catch_up(&cluster, 2).await;
        shut_down(&mut cluster, 2);
        for at in 0..2 {
            cluster.kill(at).expect("the node is running");
        }
        fs::remove_dir_all(&engine).expect("remove the state");
        fs::rename(copy, &engine).expect("restore the state");
        if !is_logged {
            release_log::<Zeo>(&data, &id);
        }
        assert_eq!(damage_text(&engine.join("stages"), &large[..16]), 1);

        let mut expected: BTreeMap<_, _> = (0..KEYS).map(|key| (key, value(key))).collect();
        if is_logged {
            assert_says(&repair(&data, &id, "").expect("repaired"), "stage files");
            expected.insert(KEYS, large);
        } else {
            assert_says(&repair(&data, &id, "").expect_err("refused"), "stage file");
            repair(&data, &id, ACCEPT).expect("repaired");
        }
        cluster.start_node(2).await.expect("start");
        cluster.promote_with_loss(2, 100).await.expect("promote");
        cluster.go_alone(2).await.expect("go alone");
        cluster.wait_serving(2).await.expect("the primary serves");
        assert!(contents::<Zeo>(&cluster, 2).await == expected);
    }
}
