//! The scrub finds damage that no client reads, and the node keeps running.

use etcd_client::Client;
use standby_control::v1;
use standby_testkit::LoopbackCluster;

use crate::damage::{commit_blobs, damage_log, find_file};
use crate::metrics::http_get;
use crate::snapshot::large_value;
use crate::support::{
    SMALL_SEGMENTS, catch_up, client, create_all, flip_bits, shut_down, start, start_with, value,
};
use crate::workload::{Workload, Zeo};

for_each_interface!(damage_in_every_log_is_reported_and_stops_no_node);

/// Scrubs without a rate limit, and returns each node's damaged files, joined by spaces.
async fn damaged_files(cluster: &mut LoopbackCluster, request: &str) -> Vec<String> {
    let reports = cluster.scrub(request, u64::MAX).await.expect("scrub");
    let files = |report: v1::ScrubReport| {
        let files: Vec<_> = report
            .findings
            .into_iter()
            .map(|finding| finding.file)
            .collect();
        files.join(" ")
    };
    reports.into_iter().map(files).collect()
}

async fn request_hash(cluster: &mut LoopbackCluster, hash_revision: i64) {
    let config = v1::ScrubConfig {
        hash_revision,
        ..v1::ScrubConfig::default()
    };
    cluster.configure_scrub(config).await.expect("push");
}

async fn damage_in_every_log_is_reported_and_stops_no_node<W: Workload>() {
    let mut cluster = start::<W>(2).await;
    let mut writer = client::<W>(&cluster, 0).await;
    let (found, ()) = tokio::join!(
        damaged_files(&mut cluster, "a"),
        create_all(&mut writer, 0..10)
    );
    assert_eq!(found, ["", ""]);
    (0..2).for_each(|at| damage_log(cluster.node(at).data_dir()));
    let found = damaged_files(&mut cluster, "b").await;
    assert!(
        found.iter().all(|file| file.starts_with("log/")),
        "{found:?}"
    );
    create_all(&mut writer, 10..12).await;
    let metrics = http_get(&cluster.node(1).probe_address(), "/metrics").await;
    assert!(metrics.contains("standby_node_scrub_damaged_files 1"));
    assert!(metrics.contains("standby_node_scrub_passes_total 2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_blobs_and_old_revisions_stay_reported_after_a_restart() {
    const RECORDS: &str = "engine/records/0000000000.records";
    let mut cluster = start::<Zeo>(3).await;
    let tid = commit_blobs(&cluster).await;
    let mut writer = client::<Zeo>(&cluster, 0).await;
    writer.commit(0, Some(tid), value(9)).await.expect("commit");
    catch_up(&cluster, 2).await;
    let blob = find_file(&cluster.node(0).data_dir().join("engine/blobs"), &value(1));
    let blob = blob.expect("a blob");
    let records = cluster.node(2).data_dir().join(RECORDS);
    flip_bits(&blob, 0, 1);
    let bytes = std::fs::read(&records).expect("read the records");
    let old = bytes.windows(6).position(|window| window == b"record");
    flip_bits(&records, old.expect("the first revision"), 1);

    let found = damaged_files(&mut cluster, "a").await;
    assert_eq!(cluster.node(0).data_dir().join(&found[0]), blob);
    assert_eq!(found[1..], ["", RECORDS]);
    let before = cluster.report(2).expect("a report").scrub;
    shut_down(&mut cluster, 2);
    cluster.start_node(2).await.expect("restart");
    assert_eq!(cluster.report(2).expect("a report").scrub, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_segment_is_reported_by_a_pass_or_a_hash_and_rebuilt_once_it_is_read() {
    const SEGMENT: &str = "engine/1/segments/0000000000.records";
    // The limit makes segments small.
    let flags = [SMALL_SEGMENTS, "--memory-limit=134217728"];
    let mut cluster = start_with::<Client>(2, &flags).await;
    let mut writer = client::<Client>(&cluster, 0).await;
    for n in 0..8 {
        writer.create(n, large_value(n)).await.expect("create");
    }
    catch_up(&cluster, 1).await;
    flip_bits(&cluster.node(1).data_dir().join(SEGMENT), 100, 1);
    assert_eq!(damaged_files(&mut cluster, "a").await, ["", SEGMENT]);

    // A start reads only the summaries.
    shut_down(&mut cluster, 1);
    cluster.start_node(1).await.expect("restart");
    assert_eq!(damaged_files(&mut cluster, "b").await, ["", SEGMENT]);
    Client::contents(cluster.node(1))
        .await
        .expect_err("damaged");
    assert!(!cluster.wait_for_exit(1).expect("the node exits").success());
    cluster.start_node(1).await.expect("restart");
    catch_up(&cluster, 1).await;
    assert_eq!(
        Client::contents(cluster.node(1)).await.expect("read").len(),
        8
    );
    assert_eq!(damaged_files(&mut cluster, "c").await, ["", ""]);

    flip_bits(&cluster.node(0).data_dir().join(SEGMENT), 100, 1);
    request_hash(&mut cluster, 5).await;
    let found = cluster.wait_scrub(0, |scrub| !scrub.findings.is_empty());
    assert_eq!(found.await.expect("a finding").findings[0].file, SEGMENT);
    create_all(&mut writer, 8..9).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_report_the_hash_that_a_client_gets_once_they_reach_the_revision() {
    let mut cluster = start::<Client>(2).await;
    let mut writer = client::<Client>(&cluster, 0).await;
    create_all(&mut writer, 0..5).await;
    writer.compact(3, None).await.expect("compact");
    let reports = cluster.scrub("a", 0).await.expect("scrub");
    assert_eq!(reports[0].proposed_revision, 6);
    request_hash(&mut cluster, 8).await;
    create_all(&mut writer, 5..10).await;
    let expected = v1::KvHash {
        revision: 8,
        compacted: 3,
        hash: writer.hash_kv(8).await.expect("hash").hash(),
    };
    for at in 0..2 {
        let report = cluster.wait_scrub(at, |scrub| scrub.hash.is_some()).await;
        assert_eq!(report.expect("a hash").hash, Some(expected));
    }
}
