//! Replica groups: nodes that are never promoted, and the feed that reaches them (V12).

mod link;
mod sites;

use standby_control::v1::{self, FeedSourceKind as Kind};
use standby_testkit::{LoopbackCluster, subscription};

use self::link::Link;
use crate::metrics::http_get;
use crate::snapshot::{SHORT_LOG, large_value, wait_released};
use crate::support::{
    assert_holds, catch_up, client, create_all, shut_down, start, start_with, take_over, value,
};
use crate::workload::{Workload, Zeo};

const MIB: u64 = 1 << 20;

for_each_interface!(
    entries_cross_the_link_once_and_the_next_member_takes_over,
    partitioned_member_serves_all_its_data_across_a_restart,
);

/// Adds `count` members that reach node 0 through the returned link. Each prefers the earlier ones.
async fn add_group(cluster: &mut LoopbackCluster, count: usize, limit: u64) -> Link {
    let link = Link::to(cluster.node(0).feed_address(), limit).await;
    let mut sources = vec![v1::FeedSource {
        address: link.address(),
        ..cluster.feed_source(0, Kind::Home)
    }];
    for _ in 0..count {
        let added = cluster.add_never_promoted(sources.clone()).await;
        let member = cluster.feed_source(added.expect("start a member"), Kind::Member);
        sources.insert(sources.len() - 1, member);
    }
    link
}

async fn wait_for(
    cluster: &LoopbackCluster,
    at: usize,
    wanted: impl Fn(&v1::Subscription) -> bool,
) -> v1::Subscription {
    let report = cluster.wait(at, "a state of the feed", |report| {
        wanted(&subscription(report))
    });
    subscription(&report.await.expect("the feed reaches that state"))
}

async fn wait_source(cluster: &LoopbackCluster, at: usize, source: &str) {
    wait_for(cluster, at, |feed| feed.source == source && feed.attached).await;
}

async fn entries_cross_the_link_once_and_the_next_member_takes_over<W: Workload>() {
    let mut cluster = start::<W>(2).await;
    let link = add_group(&mut cluster, 2, u64::MAX).await;
    let mut writer = client::<W>(&cluster, 0).await;
    let mut write = async |key| writer.create(key, large_value(key)).await.expect("written");
    write(0).await;
    catch_up(&cluster, 3).await;
    assert_eq!(link.bytes() / MIB, 1);
    let metrics = http_get(&cluster.node(3).probe_address(), "/metrics").await;
    assert!(metrics.contains("standby_node_feed_source{source=\"node-2\"} 1"));
    wait_for(&cluster, 3, |feed| !feed.lag_unknown && feed.lag_bytes == 0).await;

    cluster.kill(2).expect("the node is running");
    write(1).await;
    catch_up(&cluster, 3).await;
    wait_source(&cluster, 3, "node-0").await;

    cluster.start_node(2).await.expect("restart");
    wait_source(&cluster, 3, "node-2").await;
    let before = link.bytes();
    write(2).await;
    catch_up(&cluster, 3).await;
    assert_eq!((link.bytes() - before) / MIB, 1);
    let found = W::contents(cluster.node(3)).await.expect("readable");
    assert!(found.into_iter().eq((0..3).map(|n| (n, large_value(n)))));
    let report = cluster.fresh_report(0).await.expect("a report");
    assert_eq!(report.peers.len(), 1, "a member is no peer of the primary");
}

async fn partitioned_member_serves_all_its_data_across_a_restart<W: Workload>() {
    let mut cluster = start::<W>(2).await;
    let link = add_group(&mut cluster, 1, u64::MAX).await;
    let mut writer = client::<W>(&cluster, 0).await;
    create_all(&mut writer, 0..5).await;
    catch_up(&cluster, 2).await;
    link.set_partitioned(true);
    create_all(&mut writer, 5..10).await;

    // No operator reaches the node, and its state has no checkpoint of the latest entries.
    cluster.kill(2).expect("the node is running");
    cluster.launch(2).expect("restart");
    let started = cluster.wait_for_log_count(2, "node started", 2).await;
    started.expect("the node starts");
    let ready = http_get(&cluster.node(2).probe_address(), "/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
    let found = W::contents(cluster.node(2)).await.expect("readable");
    assert!(found.into_iter().eq((0..5).map(|key| (key, value(key)))));
    let write = async {
        let mut client = W::connect_to(&cluster.node(2).client_address()).await?;
        client.create(99, value(99)).await
    };
    write.await.expect_err("a member takes no write");

    link.set_partitioned(false);
    let resumed = cluster.wait_for_log_count(2, "state=Streaming", 2).await;
    resumed.expect("the node reconnects to its stored source");
    cluster.attach(2).await.expect("the operator connects");
    catch_up(&cluster, 2).await;
    assert_holds::<W>(&cluster, 2, 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_gets_no_uncommitted_entry_and_follows_a_failover() {
    let mut cluster = start::<etcd_client::Client>(3).await;
    let sources = [0, 1].map(|at| cluster.feed_source(at, Kind::Home));
    let member = cluster.add_never_promoted(sources.into()).await;
    let member = member.expect("start a member");
    let commit = catch_up(&cluster, member).await;
    let mut reader = cluster.client(member).await;
    let refused = reader.get("key", None).await.expect_err("not linearizable");
    assert!(refused.to_string().contains("not supported for learner"));

    cluster.kill(1).expect("the node is running");
    let mut writer = cluster.client(0).await;
    let write = tokio::spawn(async move { writer.create(0, value(0)).await });
    let durable = cluster.wait(0, "the entry", |report| report.durable_index > commit);
    durable.await.expect("the primary has the entry");
    // The member's data ages only after heartbeats that were sent after the entry.
    wait_for(&cluster, member, |feed| {
        feed.lag_ms > 700 && !feed.lag_unknown
    })
    .await;
    let report = cluster.fresh_report(member).await.expect("a report");
    assert_eq!(report.log_last_index, commit);

    cluster.kill(0).expect("the node is running");
    write.await.expect("no panic").expect_err("never committed");
    cluster.start_node(1).await.expect("restart");
    take_over(&mut cluster, 1, 2).await;
    create_all(&mut cluster.client(1).await, 0..2).await;
    catch_up(&cluster, member).await;
    assert_holds::<etcd_client::Client>(&cluster, member, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_of_another_interface_is_refused_and_the_port_closes_with_the_last_group() {
    let mut cluster = start::<etcd_client::Client>(1).await;
    let spec = sites::spec::<Zeo>(&[]);
    let other = LoopbackCluster::start_replica_site(crate::support::binary(), spec).await;
    let mut other = other.expect("start the other site");
    let sources = vec![cluster.feed_source(0, Kind::Remote)];
    let config = v1::FeedConfig {
        sources,
        ..v1::FeedConfig::default()
    };
    other.set_feed(0, Some(config)).await.expect("push");
    let open = Some(v1::FeedConfig::default());
    cluster.set_feed(0, open).await.expect("push");
    let refused = |feed: &v1::Subscription| feed.failure() == v1::FeedFailure::OtherInterface;
    let refused = wait_for(&other, 0, refused).await;
    assert!(refused.failure_message.contains("serves etcd") && !refused.readable);
    cluster.set_feed(0, None).await.expect("push");
    let closed = |feed: &v1::Subscription| feed.failure_message.contains("Connection refused");
    wait_for(&other, 0, closed).await;
}

/// A new group resyncs over a link that breaks after every `limit` bytes.
async fn resync_resumes_and_fans_out<W: Workload>(mib: u64, limit: u64) {
    let mut cluster = start_with::<W>(1, &SHORT_LOG).await;
    let mut writer = client::<W>(&cluster, 0).await;
    for n in 0..mib {
        writer.create(n, large_value(n)).await.expect("written");
        // The node closes a control session that stays idle.
        cluster.fresh_report(0).await.expect("a report");
    }
    wait_released(&cluster, 0).await;
    let link = add_group(&mut cluster, 2, limit).await;
    catch_up(&cluster, 2).await;
    assert!(cluster.is_running(1).expect("the process was started"));
    // Each interruption repeats at most two records.
    let breaks = mib * MIB / limit + 1;
    let expected = mib * MIB..(mib + 2 * breaks) * MIB;
    assert!(expected.contains(&link.bytes()), "{} bytes", link.bytes());
    let found = W::contents(cluster.node(2)).await.expect("readable");
    assert!(found.into_iter().eq((0..mib).map(|n| (n, large_value(n)))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_resync_resumes_and_fans_out() {
    resync_resumes_and_fans_out::<Zeo>(14, 6 * MIB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "etcd releases its log only after 64 MiB; part of the full tier"]
async fn etcd_resync_resumes_and_fans_out() {
    Box::pin(resync_resumes_and_fans_out::<etcd_client::Client>(
        72,
        30 * MIB,
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zeo_fast_recovery_skips_old_revisions_and_a_stalled_member_does_not_pin_the_log() {
    let flags = [&SHORT_LOG[..], &["--zeo-recovery=fast"]].concat();
    let mut cluster = start_with::<Zeo>(1, &flags).await;
    let link = add_group(&mut cluster, 1, u64::MAX).await;
    let mut writer = client::<Zeo>(&cluster, 0).await;
    let mut tid = writer.commit(0, None, value(0)).await.expect("written");
    let held = catch_up(&cluster, 1).await;
    cluster.pause(1).expect("the node is running");
    for n in 1..=16 {
        let committed = writer.commit(0, Some(tid), large_value(n)).await;
        tid = committed.expect("written");
    }
    wait_released(&cluster, held).await;
    let feed = cluster.fresh_report(0).await.expect("a report").feed;
    assert_eq!(feed.expect("a feed").subscribers.len(), 1);

    cluster.kill(1).expect("the node is running");
    let before = link.bytes();
    cluster.start_node(1).await.expect("restart");
    catch_up(&cluster, 1).await;
    assert_eq!((link.bytes() - before) / MIB, 1);
    let reported = cluster.wait(1, "a hole", |report| report.has_holes).await;
    reported.expect("the node reports its hole");
    shut_down(&mut cluster, 1);
}
