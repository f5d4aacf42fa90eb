//! Cutovers whose source is stopped, lost, restored or no longer accessible.

use std::time::Duration;

use anyhow::{Context as _, Result};
use etcd_client::{Client, GetOptions, KeyValue, PutOptions, WatchOptions};
use standby_control::v1::MirrorGoal::{Cancel, Finish, Follow, Force, Freeze};
use standby_control::v1::MirrorPhase::{self, Following, Frozen, Thawing};
use standby_testkit::{ClusterSpec, LoopbackCluster, Mirror, RealEtcd, programs};
use tokio::process::Command;
use tokio::time::timeout;

use super::{assert_fails, contents, one_member, put, restore, start_on, write_mixed};
use crate::support::{binary, take_over};

/// A forced cutover once needed level 4, so this also checks that a lower level means 5.
const FOLLOW: &[&str] = &[
    "--follow",
    "--revisions=keep",
    "--cluster-id=loopback",
    "--format-level=3",
];

async fn follow(
    etcd: &RealEtcd,
    nodes: usize,
    flags: &[&str],
) -> Result<(LoopbackCluster, Mirror)> {
    super::follow_with(etcd, FOLLOW, nodes, flags).await
}

/// Waits until the mirror is stuck in `phase` for `reason`, without an answer.
async fn stuck(mirror: &Mirror, phase: MirrorPhase, reason: &str) -> Result<()> {
    let report = mirror.wait(reason, |report| {
        report.failure_reason == reason || report.answer.is_some()
    });
    let report = report.await?;
    assert_eq!((report.phase(), report.answer), (phase, None));
    Ok(())
}

/// Forces the cutover, and returns its message.
async fn force(mirror: &mut Mirror) -> Result<String> {
    mirror.request(Force, "force").await;
    Ok(mirror.reach(Force, "force").await?.message)
}

async fn value(client: &mut Client, key: &str) -> Result<Option<Vec<u8>>> {
    let reply = client.get(key, None).await?;
    Ok(reply.kvs().first().map(|pair| pair.value().to_vec()))
}

#[tokio::test]
async fn a_forced_cutover_opens_the_copy_of_a_lost_source_and_reuses_no_revision() -> Result<()> {
    let (mut etcd, mut source) = one_member().await?;
    let (mut cluster, mut mirror) = follow(&etcd, 2, &[]).await?;
    let lease = source.lease_grant(600, None).await?.id();
    source
        .put("held", "x", Some(PutOptions::new().with_lease(lease)))
        .await?;
    let copied = write_mixed(&mut source).await?;
    mirror
        .wait("the writes", |report| report.target_revision == copied)
        .await?;
    mirror.kill().await?;
    let lost = put(&mut source, "lost", "").await?;
    etcd.kill(0).await?;
    mirror.restart().await?;
    let mut target = cluster.client(0).await;
    let mut resumed = target
        .watch(
            "lost",
            Some(WatchOptions::new().with_start_revision(lost + 1)),
        )
        .await?;

    let message = force(&mut mirror).await?;
    assert!(
        message.contains(&format!("up to revision {copied}; any later")),
        "{message}"
    );
    let first = put(&mut target, "new", "x").await?;
    assert!(first > lost + 1_000_000_000);
    let mut next = async || {
        timeout(Duration::from_mins(1), resumed.message())
            .await??
            .context("closed")
    };
    while next().await?.compact_revision() != first - 1 {}
    let report = mirror.wait("its state", |_| true).await?;
    assert_eq!(
        (report.target_revision, report.failure_reason.as_str()),
        (copied, "")
    );

    let opened = contents(&mut target).await?;
    cluster.kill(0)?;
    cluster.start_node(0).await?;
    take_over(&mut cluster, 1, 0).await;
    let mut target = cluster.client(1).await;
    assert_eq!(contents(&mut target).await?, opened);
    assert_eq!(value(&mut target, "held").await?, Some(b"x".to_vec()));
    target.lease_revoke(lease).await?;
    assert_eq!(value(&mut target, "held").await?, None);
    Ok(())
}

#[tokio::test]
async fn a_cutover_that_was_aborted_without_its_source_can_be_forced() -> Result<()> {
    let (mut etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    put(&mut source, "a", "1").await?;
    mirror.reach(Freeze, "aborted").await?;
    etcd.kill(0).await?;
    mirror.request(Follow, "").await;
    mirror
        .wait("the abort", |report| report.phase() == Thawing)
        .await?;
    force(&mut mirror).await?;
    let mut target = cluster.client(0).await;
    assert_eq!(value(&mut target, "a").await?, Some(b"1".to_vec()));
    put(&mut target, "a", "2").await.map(drop)
}

#[tokio::test]
async fn a_source_that_went_back_never_changes_the_copy() -> Result<()> {
    let (mut etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    let copied = put(&mut source, "newest", "1").await?;
    mirror.reach(Freeze, "restored").await?;
    etcd.erase().await?;
    let report = mirror
        .wait("the change", |report| {
            report.failure_reason == "SourceChanged"
        })
        .await?;
    assert_eq!(report.phase(), Following);
    assert!(report.failure_message.contains("Keep the cluster"));
    let mut source = etcd.client().await?;
    while put(&mut source, &rand::random::<u64>().to_string(), "").await? <= copied {}
    assert_fails(mirror.reach(Finish, "overtaken").await, "[SourceChanged]");

    // The manual's way out that needs no mirror.
    let dir = tempfile::tempdir()?;
    let mut target = cluster.client(0).await;
    let mut parts = target.snapshot().await?;
    let mut snapshot = Vec::new();
    while let Some(part) = parts.message().await? {
        snapshot.extend_from_slice(part.blob());
    }
    std::fs::write(dir.path().join("copy.db"), snapshot)?;
    let mut import = Command::new(binary());
    import.args([
        "import",
        "copy.db",
        "--revisions=jump",
        "--data-dir=data",
        "--name=node-0",
    ]);
    let output = import.current_dir(&dir).output().await?;
    assert!(output.status.success(), "{output:?}");
    let imported = start_on(dir.path(), 1, &[]).await?;

    force(&mut mirror).await?;
    for mut client in [target, imported.client(0).await] {
        let all = client
            .get("", Some(GetOptions::new().with_all_keys()))
            .await?;
        let keys: Vec<_> = all.kvs().iter().map(KeyValue::key).collect();
        assert_eq!(keys, [b"newest"]);
        put(&mut client, "a", "").await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_canceled_cutover_is_aborted_only_if_the_source_answers() -> Result<()> {
    let (mut etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.reach(Freeze, "first").await?;
    mirror.reach(Cancel, "first").await?;
    put(&mut source, "writable", "").await?;
    mirror.reach(Freeze, "second").await?;
    let frozen = contents(&mut source).await?;
    etcd.kill(0).await?;
    mirror.request(Cancel, "second").await;
    stuck(&mirror, Frozen, "SourceUnreachable").await?;
    mirror.reach(Finish, "second").await?;
    assert_eq!(contents(&mut cluster.client(0).await).await?, frozen);
    Ok(())
}

#[tokio::test]
async fn a_source_that_refuses_the_credentials_is_not_stopped() -> Result<()> {
    let (mut etcd, _) = one_member().await?;
    etcd.enable_auth("secret").await?;
    let (_cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.reach(Freeze, "cutover").await?;
    mirror.kill().await?;
    std::fs::write(etcd.credentials_dir().join("password"), "wrong")?;
    mirror.request(Finish, "cutover").await;
    mirror.restart().await?;
    stuck(&mirror, Frozen, "SourceAccessDenied").await?;
    std::fs::remove_dir_all(etcd.credentials_dir())?;
    etcd.kill(0).await?;
    mirror.reach(Finish, "cutover").await.map(drop)
}

/// The cluster refuses the source's password in one case, and has another CA in the other.
#[tokio::test]
async fn an_address_that_leads_to_the_cluster_counts_as_stopped() -> Result<()> {
    for (client_tls, scheme) in [("disabled", "http"), ("mutual", "https")] {
        let mut etcd = RealEtcd::start(programs::etcd(), 1, scheme == "https").await?;
        etcd.enable_auth("secret").await?;
        let dir = tempfile::tempdir()?;
        let mut flags = etcd.flags();
        restore(dir.path(), &flags, FOLLOW).await?;
        let spec = ClusterSpec {
            nodes: 1,
            client_tls: &[client_tls],
            restored: Some(&dir.path().join("data")),
            ..ClusterSpec::default()
        };
        let cluster = LoopbackCluster::start_with(binary(), spec).await?;
        cluster
            .start_mirror(&flags)
            .await?
            .reach(Freeze, "cutover")
            .await?;
        std::fs::write(etcd.credentials_dir().join("password"), "other")?;
        flags[0] = format!(
            "--etcd-endpoints={scheme}://{}",
            cluster.node(0).client_address()
        );
        let mut mirror = cluster.start_mirror_for(&flags, Finish, "cutover").await?;
        mirror.reach(Finish, "cutover").await?;
    }
    Ok(())
}
