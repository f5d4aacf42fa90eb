//! `standby-node repair`, with the arguments that the manual and its script give.

mod memory;
mod state;

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use standby_core::{NodeId, VolumeId};
use standby_store::volume::{Identity, Volume};
use standby_testkit::{Interface, LoopbackCluster, Polling};

use crate::damage::{damage_log, serve_alone};
use crate::support::{
    assert_holds, binary, catch_up, client, create_all, database, flip_bits, shut_down, start,
    value,
};
use crate::workload::Workload;

for_each_interface!(
    identity_and_feed_are_repaired_without_loss,
    repair_refuses_what_the_volume_contradicts,
    damage_that_the_state_covers_loses_nothing,
    damage_after_the_state_needs_an_approval,
    lost_view_needs_an_approval,
    standalone_node_needs_no_flags,
);

const MANUAL: &str = include_str!("../../../docs/troubleshooting.md");
const SCRIPT: &str = include_str!("../../../docs/scripts/salvage.sh");
const KEYS: u64 = 5;
const ACCEPT: &str = "--accept-data-loss";

/// The rest of the manual's line that starts with `start`.
fn manual_line(start: &str) -> &'static str {
    let mut lines = MANUAL.lines().chain(SCRIPT.lines());
    let found = lines.find_map(|line| line.trim_start().strip_prefix(start));
    found.expect("the manual has the command")
}

/// Returns the output as `Ok` or `Err`, by the exit code.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("run the command");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Runs what the manual's pod runs.
fn repair(data: &Path, id: &NodeId, flag: &str) -> Result<String, String> {
    let args = manual_line("args: [").trim_end_matches(']');
    let args = args
        .replace("$node", &id.name)
        .replace("$volume", &id.volume.0)
        .replace("$flags", flag)
        .replace("=/data", "=.");
    let args = args.split(", ").filter(|arg| !arg.is_empty());
    run(Command::new(binary()).args(args).current_dir(data))
}

/// Runs `repair` without the flags that identify a node.
pub fn repair_standalone(data: &Path, flags: &[&str]) -> Result<String, String> {
    run(Command::new(binary())
        .args(["repair", "--data-dir"])
        .arg(data)
        .args(flags))
}

#[track_caller]
fn assert_says(output: &str, text: &str) {
    assert!(output.contains(text), "expected {text:?} in: {output}");
}

/// The files that a repair may replace.
fn replaceable(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = [data, &data.join("log")].map(|dir| fs::read_dir(dir).expect("list"));
    let paths = entries
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("list").path());
    let read = |path: PathBuf| (path.clone(), fs::read(path).unwrap_or_default());
    paths.map(read).collect()
}

/// A stopped node with [`KEYS`] keys, all of them in its state.
async fn only_copy<W: Workload>() -> (LoopbackCluster, PathBuf, NodeId) {
    let mut cluster = start::<W>(2).await;
    create_all(&mut client::<W>(&cluster, 0).await, 0..KEYS).await;
    catch_up(&cluster, 1).await;
    let id = cluster.id(1).await.expect("the node reports its ID");
    shut_down(&mut cluster, 1);
    cluster.kill(0).expect("the node is running");
    let data = cluster.node(1).data_dir().to_owned();
    (cluster, data, id)
}

async fn assert_start_advises_repair(cluster: &mut LoopbackCluster) {
    let exit = cluster.run_until_exit(1).await.expect("the node exits");
    let log = cluster.node(1).log();
    assert!(!exit.success());
    assert_says(log.lines().last().expect("an error"), "standby-node repair");
}

/// Starts the node under a new ID, and promotes it as an approval does.
async fn force_promotion(cluster: &mut LoopbackCluster, old: &NodeId) {
    cluster.start_node(1).await.expect("start");
    assert_ne!(cluster.id(1).await.expect("an ID").volume, old.volume);
    cluster.promote_with_loss(1, 100).await.expect("promote");
    cluster.go_alone(1).await.expect("go alone");
    cluster.wait_serving(1).await.expect("the primary serves");
}

/// Rewrites the identity without its interface, as the script in the manual of 0.2.0 did.
fn label_as_etcd(data: &Path) {
    let (mut volume, _) = Volume::open_for_repair(data).expect("open the volume");
    let identity = Identity {
        interface: None,
        ..volume.identity().clone()
    };
    volume.repair_identity(identity).expect("write");
}

async fn identity_and_feed_are_repaired_without_loss<W: Workload>() {
    let (mut cluster, data, id) = only_copy::<W>().await;
    let original = fs::read(data.join("identity")).expect("read the identity");
    let damages: [fn(&Path); 4] = [
        |data| flip_bits(&data.join("identity"), 60, 1),
        |data| fs::remove_file(data.join("identity")).expect("remove"),
        |data| fs::write(data.join("feed"), "damaged").expect("write"),
        label_as_etcd,
    ];
    for damage in &damages[..3 + usize::from(W::INTERFACE == Interface::Zeo)] {
        damage(&data);
        assert_start_advises_repair(&mut cluster).await;
        assert_says(&repair(&data, &id, "").expect("repaired"), "without loss");
        assert_eq!(fs::read(data.join("identity")).expect("read"), original);
    }
    assert_says(&repair(&data, &id, "").expect("run"), "nothing to salvage");
    serve_alone(&mut cluster, 1).await;
    assert_holds::<W>(&cluster, 1, KEYS).await;
    assert_says(&repair(&data, &id, "").expect_err("locked"), "in use");
}

async fn repair_refuses_what_the_volume_contradicts<W: Workload>() {
    let (cluster, data, id) = only_copy::<W>().await;
    fs::remove_file(data.join("identity")).expect("remove the identity");
    let before = replaceable(&data);
    let with_volume = |volume: &str| NodeId {
        volume: VolumeId(volume.to_owned()),
        ..id.clone()
    };
    let other_interface = match W::INTERFACE {
        Interface::Etcd => Interface::Zeo,
        Interface::Zeo => Interface::Etcd,
    };
    for (id, flag, expected) in [
        (&with_volume("00000000000000aa"), ACCEPT, "does not list it"),
        (&with_volume(""), "", "--volume is not given"),
        (&id, other_interface.flag(), "but the volume holds"),
    ] {
        assert_says(&repair(&data, id, flag).expect_err("refused"), expected);
        assert!(before == replaceable(&data), "{expected}: changed");
    }
    let parent = data.parent().expect("a parent");
    assert_says(
        &repair(parent, &id, "").expect_err("refused"),
        "not a node's",
    );

    // Without a state, a log that is damaged at its start has nothing to serve.
    let data = cluster.node(0).data_dir();
    fs::remove_dir_all(data.join("engine")).expect("remove the state");
    damage_log(data);
    assert_says(&repair(data, &id, ACCEPT).expect_err("refused"), "a backup");
}

/// Lets the only copy acknowledge more keys, which its state then lacks, as after a power loss.
async fn write_to_log_only<W: Workload>(
    cluster: &mut LoopbackCluster,
    data: &Path,
    keys: Range<u64>,
) {
    let engine = data.join("engine");
    let copy = data.with_extension("engine");
    run(Command::new("cp").arg("-a").args([&engine, &copy])).expect("copy the state");
    serve_alone(cluster, 1).await;
    create_all(&mut client::<W>(cluster, 1).await, keys).await;
    cluster.kill(1).expect("the node is running");
    fs::remove_dir_all(&engine).expect("remove the state");
    fs::rename(copy, engine).expect("restore the state");
}

async fn damage_that_the_state_covers_loses_nothing<W: Workload>() {
    let (mut cluster, data, id) = only_copy::<W>().await;
    write_to_log_only::<W>(&mut cluster, &data, KEYS..2 * KEYS).await;
    damage_log(&data);
    assert_says(&repair(&data, &id, "").expect("repaired"), "without loss");
    assert!(data.join("log.damaged").exists());
    // As if the repair was interrupted between its two renames.
    fs::rename(data.join("log"), data.join("log.new")).expect("rename");
    serve_alone(&mut cluster, 1).await;
    assert_holds::<W>(&cluster, 1, 2 * KEYS).await;
}

async fn damage_after_the_state_needs_an_approval<W: Workload>() {
    let (mut cluster, data, id) = only_copy::<W>().await;
    write_to_log_only::<W>(&mut cluster, &data, KEYS..2 * KEYS).await;
    let kept = KEYS + 2;
    let lost = value(KEYS + 2);
    let found = replaceable(&data).into_iter().find_map(|(path, bytes)| {
        Some((
            path,
            bytes
                .windows(lost.len())
                .position(|window| window == lost)?,
        ))
    });
    let (segment, offset) = found.expect("the log has the value");
    flip_bits(&segment, offset, 1);

    let before = replaceable(&data);
    let refusal = repair(&data, &id, "").expect_err("refused");
    assert_says(&refusal, "log entries after");
    assert!(before == replaceable(&data), "the volume was changed");
    let report = repair(&data, &id, ACCEPT).expect("repaired");
    assert_says(&report, "new volume ID");
    force_promotion(&mut cluster, &id).await;
    assert_holds::<W>(&cluster, 1, kept).await;
}

async fn lost_view_needs_an_approval<W: Workload>() {
    let (mut cluster, data, id) = only_copy::<W>().await;
    fs::write(data.join("state"), "damaged").expect("write");
    assert_start_advises_repair(&mut cluster).await;
    assert_says(&repair(&data, &id, "").expect_err("refused"), ACCEPT);
    repair(&data, &id, ACCEPT).expect("repaired");
    assert_says(&repair(&data, &id, "").expect("run"), "nothing to salvage");
    force_promotion(&mut cluster, &id).await;
    assert_holds::<W>(&cluster, 1, KEYS).await;
}

async fn standalone_node_needs_no_flags<W: Workload>() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    for (key, file) in (0..).zip(["identity", "state", "lock"]) {
        let address = format!(
            "127.0.0.1:{}",
            standby_testkit::free_port().expect("a port")
        );
        let mut node = tokio::process::Command::new(binary());
        node.args(["--standalone", "--log-level=error", W::INTERFACE.flag()]);
        node.args([
            crate::support::SMALL_SEGMENTS,
            "--client-listen",
            &address,
            "--data-dir",
        ]);
        let mut node = node.arg(&data).kill_on_drop(true).spawn().expect("start");
        let serving = Polling::new(Duration::from_secs(20), 20).find("a read", async || {
            let Ok(mut client) = W::connect_to(&address).await else {
                return Ok(None);
            };
            Ok(client.read(0).await.is_ok().then_some(client))
        });
        let mut client = serving.await.expect("the node serves");
        create_all(&mut client, key..key + 1).await;
        assert_eq!(client.read(0).await.expect("readable"), Some(value(0)));
        node.kill().await.expect("the node is running");

        fs::remove_file(data.join(file)).expect("remove the file");
        let args = manual_line("standby-node ").split(' ');
        run(Command::new(binary()).args(args).current_dir(&dir)).expect("repaired");
    }
}
