//! An idle volume is cloned, and both copies archive to one URL (B3).

use std::fs;

use etcd_client::Client;
use rustix::process::Signal;
use standby_control::archive::{ARCHIVE_CONFLICT, RESTORED};
use tokio::process::Child;

use super::bucket::{Bucket, archived, copy};
use super::faults::signal;
use super::standalone::{Standalone, terminate};
use crate::support::{assert_holds, client, create_all, start};

const FAST: [&str; 1] = ["--interval=50ms"];

/// One copy of the volume, with its node and its archiver.
struct Twin {
    setup: Standalone,
    node: Child,
    client: Client,
    archiver: Child,
}

impl Twin {
    async fn start(setup: Standalone) -> Self {
        let (node, client) = setup.node::<Client>("data").await;
        let archiver = setup.archiver(&FAST);
        setup.wait_logged("archiving the log", 1).await;
        Self {
            setup,
            node,
            client,
            archiver,
        }
    }

    fn signal_archiver(&self, what: Signal) {
        signal(self.archiver.id().expect("running").cast_signed(), what);
    }

    async fn write(&mut self, key: &str) {
        self.client.put(key, "", None).await.expect("acknowledged");
    }

    /// Waits until its archiver has reported the conflict, and stops that.
    async fn assert_conflict(self) -> Standalone {
        self.setup.wait_logged(ARCHIVE_CONFLICT, 1).await;
        terminate(self.archiver).await;
        self.setup
    }
}

/// The running original with one archived write, and the setup of a clone of its volume.
async fn cloned() -> (Twin, Standalone) {
    let mut original = Twin::start(Standalone::new()).await;
    original.write("shared").await;
    original.setup.settle().await;
    let clone = original.setup.beside();
    let pid = original.node.id().expect("running").cast_signed();
    signal(pid, Signal::STOP);
    copy(
        &original.setup.bucket.scratch("data"),
        &clone.bucket.scratch("data"),
    )
    .await;
    signal(pid, Signal::CONT);
    (original, clone)
}

async fn assert_refused(bucket: &Bucket) {
    for command in ["restore", "verify"] {
        let refused = bucket.run::<Client>(command, &[]).await;
        refused.assert(ARCHIVE_CONFLICT, "two copies");
    }
    let survey = bucket.run::<Client>("survey", &[]).await.json;
    let problem = &survey["survey"]["archives"][0]["problem"];
    assert!(problem.to_string().contains("two copies"), "{survey}");
}

/// The archivers never see each other, because their objects are mixed afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_restore_joins_two_copies_that_restarted_and_write_in_turns() {
    let (original, _) = cloned().await;
    terminate(original.archiver).await;
    drop(original.client);
    terminate(original.node).await;
    let setups = [original.setup, Standalone::new()];
    let [first, second] = setups.each_ref().map(|setup| &setup.bucket);
    copy(&first.scratch("data"), &second.scratch("data")).await;
    copy(&first.scratch("bucket/."), &second.scratch("bucket")).await;
    let mut turns = Vec::new();
    for (setup, name) in setups.into_iter().zip(["original", "clone"]) {
        let mut twin = Twin::start(setup).await;
        for turn in 0..2 {
            twin.write(&format!("{name}-{turn}")).await;
            twin.setup.settle().await;
        }
        terminate(twin.archiver).await;
        let archive = fs::read_dir(twin.setup.bucket.scratch("bucket"))
            .expect("listed")
            .next();
        let logs = archive.expect("an archive").expect("listed").path();
        let logs = logs.join("h-00000000000000000000/log");
        let catalog = twin.setup.catalog().await;
        let history = catalog.histories.values().next().expect("a history");
        let last = history.logs.keys().next_back().expect("a log object");
        turns.push((twin.setup, logs, last.to_string()));
    }
    let [(setup, own, replaced), (_, other, last)] = &turns[..] else {
        unreachable!("there are two copies");
    };
    assert_eq!(replaced[..20], last[..20], "both begin at one index");
    fs::remove_file(own.join(replaced)).expect("remove");
    fs::copy(other.join(last), own.join(last)).expect("copy");
    assert_refused(&setup.bucket).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_original_notices_that_a_clone_continues_its_archive() {
    let (original, clone) = cloned().await;
    original.signal_archiver(Signal::STOP);
    let mut clone = Twin::start(clone).await;
    clone.write("clone").await;
    original.setup.settle().await;
    original.signal_archiver(Signal::CONT);
    clone.assert_conflict().await;
    let setup = original.assert_conflict().await;
    assert_refused(&setup.bucket).await;
    let earlier = setup
        .bucket
        .run::<Client>("restore", &["--revision=2"])
        .await;
    earlier.assert(RESTORED, "revision 2 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_archivers_stop_when_the_original_and_a_clone_write() {
    let (mut original, clone) = cloned().await;
    original.signal_archiver(Signal::STOP);
    let mut clone = Twin::start(clone).await;
    clone.write("clone").await;
    original.setup.settle().await;
    original.write("original").await;
    original.signal_archiver(Signal::CONT);
    clone.assert_conflict().await;
    original.setup.wait_logged(ARCHIVE_CONFLICT, 1).await;
    let before = original.setup.catalog().await;
    original.write("later").await;
    let setup = original.assert_conflict().await;
    assert_eq!(setup.catalog().await, before);
    assert_refused(&setup.bucket).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archiver_stops_when_a_clone_begins_a_new_history() {
    let bucket = Bucket::new();
    let (_original, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..3).await;
    let mut clone = start::<Client>(1).await;
    clone
        .promote_with_loss(0, 0)
        .await
        .expect("force the promotion");
    clone.go_alone(0).await.expect("record the view");
    clone.wait_serving(0).await.expect("the primary serves");
    clone.enable_backups().await.expect("push");
    create_all(&mut client::<Client>(&clone, 0).await, 0..9).await;
    let other = bucket.archiver(&clone, &[]).await;
    other.catch_up(&clone).await.expect("archived");
    let conflict = archiver.wait("a conflict", |report| {
        report.failure_reason == ARCHIVE_CONFLICT && report.source.is_empty()
    });
    let report = conflict.await.expect("reported");
    assert!(
        report.failure_message.contains("newer history"),
        "{report:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_archivers_of_one_log_see_no_conflict_in_each_others_objects() {
    let bucket = Bucket::new();
    let (cluster, first, mut writer) = archived::<Client>(&bucket, 1, &["--interval=10ms"]).await;
    let second = bucket.archiver(&cluster, &["--interval=30ms"]).await;
    second.catch_up(&cluster).await.expect("archived");
    // Each looks for another writer after six of its intervals.
    let mut written = 0;
    while bucket.list("log").len() < 60 {
        create_all(&mut writer, written..written + 1).await;
        written += 1;
        second.catch_up(&cluster).await.expect("archived");
    }
    for archiver in [first, second] {
        let report = archiver.catch_up(&cluster).await.expect("archived");
        assert_eq!(report.failure_reason, "", "{}", archiver.log());
    }
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, written).await;
}
