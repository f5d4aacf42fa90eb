//! Cutovers that finish or are aborted, with processes killed on the way.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, ConnectOptions, LockOptions, PutOptions,
    WatchOptions,
};
use standby_control::v1::MirrorGoal::{Check, Finish, Follow, Freeze};
use standby_control::v1::MirrorPhase;
use standby_testkit::{LoopbackCluster, Mirror, Polling, RealEtcd, programs};
use tokio::time::{sleep, timeout};

use super::{assert_fails, contents, follow, one_member, put, restore, start_on, write_mixed};
use crate::support::take_over;

const FROZEN: &str = "corrupt cluster";
const MIRRORING: &str = "follows another etcd";

async fn root(cluster: &LoopbackCluster) -> Result<Client> {
    let url = cluster.client_url(cluster.primary().await?);
    Ok(Client::connect(
        [url],
        Some(ConnectOptions::new().with_user("root", "secret")),
    )
    .await?)
}

/// Kills the primary of two nodes. With `loses_volume`, it comes back through a resync.
async fn fail_over(cluster: &mut LoopbackCluster, loses_volume: bool) -> Result<()> {
    let old = cluster.primary().await?;
    cluster.kill(old)?;
    if loses_volume {
        std::fs::remove_dir_all(cluster.node(old).data_dir())?;
    }
    cluster.start_node(old).await?;
    take_over(cluster, 1 - old, old).await;
    Ok(())
}

/// Writes until the source is frozen. Returns the acknowledged revisions, and the last one's time.
async fn write_until_frozen(mut client: Client) -> (Vec<i64>, Instant) {
    let mut written = (Vec::new(), Instant::now());
    loop {
        // A write that a killed leader has lost would hang for 7 s.
        let writing = timeout(Duration::from_secs(1), put(&mut client, "load", "x"));
        match writing.await.unwrap_or_else(|late| Err(late.into())) {
            Ok(revision) => {
                written.0.push(revision);
                written.1 = Instant::now();
            }
            Err(error) if error.to_string().contains(FROZEN) => return written,
            // The source may be electing a leader.
            Err(_) => {}
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// The revisions of the key `load` from `first` to `last`, as a resumed watch gets them.
async fn watched(client: &mut Client, first: i64, last: i64) -> Result<Vec<i64>> {
    let mut events = client
        .watch("load", Some(WatchOptions::new().with_start_revision(first)))
        .await?;
    let mut revisions = Vec::new();
    while revisions.last() != Some(&last) {
        let response = timeout(Duration::from_mins(1), events.message())
            .await??
            .context("closed")?;
        revisions.extend(
            response
                .events()
                .iter()
                .filter_map(|event| Some(event.kv()?.mod_revision())),
        );
    }
    Ok(revisions)
}

/// Moves three members of `program`, with TLS and auth, while the cluster is archived and scrubbed.
pub async fn moves_under_load(program: &Path) -> Result<()> {
    let mut etcd = RealEtcd::start(program, 3, true).await?;
    etcd.enable_auth("secret").await?;
    let mut source = etcd.client().await?;
    let bucket = tempfile::tempdir()?;
    let revoked = source.lease_grant(600, None).await?.id();
    write_mixed(&mut source).await?;
    let (mut cluster, mut mirror) = follow(&etcd, 2, &[]).await?;
    let store = format!("--url={}", bucket.path().display());
    let url = [store, "--interval=200ms".to_owned()];
    cluster.enable_backups().await?;
    let archiver = cluster.start_archiver(&url).await?;
    source.lease_revoke(revoked).await?;
    source.lease_grant(700, None).await?;
    let session = source.lease_grant(800, None).await?.id();
    let held = Some(LockOptions::new().with_lease(session));
    let lock = source.lock("lock", held).await?;
    let old = write_mixed(&mut source).await?;
    let load = tokio::spawn(write_until_frozen(source.clone()));
    mirror
        .wait("the writes", |report| report.target_revision > old)
        .await?;
    source.compact(old, None).await?;
    for loses_volume in [true, false] {
        write_mixed(&mut source).await?;
        mirror.restart().await?;
        fail_over(&mut cluster, loses_volume).await?;
    }
    etcd.kill(2).await?;
    let scrubbed = cluster.scrub("pass", 1 << 30).await?;
    assert!(scrubbed.iter().all(|report| report.findings.is_empty()));
    let mut target = root(&cluster).await?;
    let report = cluster.fresh_report(0).await?;
    assert_eq!((report.mirroring, report.level), (true, 5));
    assert_fails(target.put("a", "", None).await, MIRRORING);
    assert_fails(target.get("a", None).await, MIRRORING);
    assert_fails(target.lease_keep_alive(session).await, MIRRORING);
    assert_fails(target.role_add("a").await, MIRRORING);
    let dry_run = mirror.reach(Check, "dry run").await?;
    let checked = put(&mut source, "writable", "").await?;
    mirror
        .wait("the load", |report| report.target_revision > checked + 5)
        .await?;

    let must_be_stopped = dry_run.message.contains("must be stopped");
    let version = source.status().await?.version().to_owned();
    assert_eq!(must_be_stopped, version.as_str() < "3.6", "{dry_run:?}");
    let goal = if must_be_stopped { Freeze } else { Finish };
    let answer = mirror.reach(goal, "cutover").await?;
    let (written, paused_at) = load.await?;
    if must_be_stopped {
        Box::pin(finish_with_stopped_source(&mut etcd, &mut mirror)).await?;
        source = etcd.client().await?;
    }
    target.delete("absent", None).await?;
    eprintln!("writes paused for {:?}; {answer:?}", paused_at.elapsed());
    assert_eq!(contents(&mut target).await?, contents(&mut source).await?);
    assert!(!cluster.fresh_report(0).await?.mirroring);
    let last = put(&mut target, "load", "moved").await?;
    let seen = watched(&mut target, written[0], last).await?;
    assert!(
        written
            .iter()
            .all(|revision| seen.binary_search(revision).is_ok())
    );
    target.lease_keep_alive(session).await?;
    assert_eq!(target.get(lock.key(), None).await?.count(), 1);
    target.lease_revoke(session).await?;
    assert_eq!(target.get(lock.key(), None).await?.count(), 0);
    assert_fails(mirror.reach(Follow, "abort").await, "already finished");
    assert_fails(source.put("a", "", None).await, FROZEN);

    archiver.catch_up(&cluster).await?;
    Box::pin(assert_restores(&url[..1], &mut target)).await
}

/// Finishes the cutover of an etcd that loses its access control, and starts that again.
async fn finish_with_stopped_source(etcd: &mut RealEtcd, mirror: &mut Mirror) -> Result<()> {
    mirror.request(Finish, "cutover").await;
    let refusal = mirror.wait("the refusal", |report| {
        report.failure_message.contains("must be stopped")
    });
    assert_eq!(refusal.await?.phase(), MirrorPhase::Frozen);
    for member in 0..etcd.urls.len() {
        etcd.kill(member).await?;
    }
    mirror.reach(Finish, "cutover").await?;
    etcd.restart().await
}

async fn assert_restores(url: &[String], target: &mut Client) -> Result<()> {
    let dir = tempfile::tempdir()?;
    restore(dir.path(), url, &["--revisions=keep"]).await?;
    let restored = start_on(dir.path(), 1, &[]).await?;
    assert_eq!(
        contents(&mut root(&restored).await?).await?,
        contents(target).await?
    );
    Ok(())
}

#[tokio::test]
async fn etcd_moves_in_under_load_with_its_watches_and_locks() -> Result<()> {
    Box::pin(moves_under_load(programs::etcd())).await
}

#[tokio::test]
async fn the_plain_cutover_finishes_only_once_the_source_is_stopped() -> Result<()> {
    let (mut etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.require_stopped_source();
    assert_fails(
        mirror.reach(Finish, "at once").await,
        "--leave-etcd-running",
    );
    put(&mut source, "writable", "").await?;

    mirror.reach(Freeze, "cutover").await?;
    let frozen = contents(&mut source).await?;
    mirror.request(Finish, "cutover").await;
    let waiting = mirror.wait("the refusal", |report| {
        report.failure_reason == "SourceRunning"
    });
    assert_eq!(waiting.await?.phase(), MirrorPhase::Frozen);
    let mut target = cluster.client(0).await;
    assert_fails(target.put("a", "", None).await, MIRRORING);
    etcd.kill(0).await?;
    mirror.reach(Finish, "cutover").await?;
    assert_eq!(contents(&mut target).await?, frozen);
    Ok(())
}

async fn disarm(source: &mut Client) -> Result<()> {
    for alarm in source
        .alarm(AlarmAction::Get, AlarmType::None, None)
        .await?
        .alarms()
    {
        let mut options = AlarmOptions::new();
        options.with_member(alarm.member_id());
        source
            .alarm(AlarmAction::Deactivate, AlarmType::Corrupt, Some(options))
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_aborted_or_failed_cutover_leaves_the_source_writable() -> Result<()> {
    let (etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.reach(Freeze, "aborted").await?;
    assert_fails(source.put("a", "", None).await, FROZEN);
    let frozen = mirror.wait("its state", |_| true).await?;
    assert!(
        frozen.thaw_command.contains(&format!("'{}'", etcd.urls[0]))
            && frozen.thaw_command.ends_with("alarm disarm")
    );
    mirror.reach(Follow, "").await?;
    mirror.restart().await?;
    assert_fails(mirror.reach(Finish, "aborted").await, "[CutoverAborted]");
    put(&mut source, "a", "").await?;

    mirror.reach(Freeze, "disarmed").await?;
    mirror.kill().await?;
    disarm(&mut source).await?;
    mirror.request(Finish, "disarmed").await;
    mirror.restart().await?;
    assert_fails(mirror.reach(Finish, "disarmed").await, "writes again");

    source
        .alarm(AlarmAction::Activate, AlarmType::Corrupt, None)
        .await?;
    assert_fails(mirror.reach(Finish, "foreign alarm").await, "[SourceAlarm]");
    mirror.reach(Follow, "").await?;
    assert_fails(source.put("a", "", None).await, FROZEN);
    disarm(&mut source).await?;

    mirror.reach(Freeze, "new role").await?;
    source.role_add("late").await?;
    mirror
        .wait("the abort", |report| {
            report.phase() == MirrorPhase::Following
        })
        .await?;
    assert_fails(
        mirror.reach(Finish, "new role").await,
        "[SourceAuthChanged]",
    );
    let revision = put(&mut source, "a", "").await?;
    mirror
        .wait("the write", |report| report.target_revision == revision)
        .await?;
    assert!(cluster.fresh_report(0).await?.mirroring);
    Ok(())
}

#[tokio::test]
#[ignore = "waits for outages and leases"]
async fn a_cutover_waits_for_a_stopped_side_and_no_lease_runs_meanwhile() -> Result<()> {
    let (mut etcd, _) = one_member().await?;
    let (mut cluster, mut mirror) = follow(&etcd, 2, &[]).await?;
    mirror.reach(Freeze, "first").await?;
    cluster.kill(0)?;
    mirror.request(Follow, "").await;
    let stuck = mirror
        .wait("the outage", |report| {
            report.failure_reason == "TargetUnreachable"
        })
        .await?;
    assert!(stuck.answer.is_none() && !stuck.thaw_command.is_empty());
    etcd.kill(0).await?;
    cluster.start_node(0).await?;
    take_over(&mut cluster, 1, 0).await;
    let stuck = mirror
        .wait("the outage", |report| {
            report.failure_reason == "SourceUnreachable"
        })
        .await?;
    assert!(stuck.answer.is_none() && !stuck.thaw_command.is_empty());
    etcd.restart().await?;
    mirror.reach(Follow, "").await?;

    let mut source = etcd.client().await?;
    let lease = source.lease_grant(10, None).await?.id();
    source
        .put("held", "", Some(PutOptions::new().with_lease(lease)))
        .await?;
    mirror.reach(Freeze, "second").await?;
    let frozen = contents(&mut source).await?;
    etcd.kill(0).await?;
    mirror.restart().await?;
    fail_over(&mut cluster, true).await?;
    sleep(Duration::from_secs(15)).await;
    mirror.reach(Finish, "second").await?;
    let mut target = cluster.client(0).await;
    let finished = Instant::now();
    assert_eq!(contents(&mut target).await?, frozen);
    let remaining = Duration::from_mins(1).saturating_sub(finished.elapsed());
    Polling::new(remaining, 200)
        .find("the lease to expire", async || {
            Ok((target.get("held", None).await?.count() == 0).then_some(()))
        })
        .await?;
    assert!(
        finished.elapsed() > Duration::from_secs(5),
        "the lease expired early"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "runs 60 cutovers"]
async fn exactly_one_side_takes_writes_after_a_kill_and_an_abort_at_any_moment() -> Result<()> {
    let (etcd, mut source) = one_member().await?;
    let (mut cluster, mut mirror) = follow(&etcd, 2, &[]).await?;
    // It settles around the length of a cutover, on any machine.
    let mut span_us = 20_000;
    let mut outcomes = [0, 0];
    for round in 0..60 {
        let token = round.to_string();
        write_mixed(&mut source).await?;
        mirror.reach(Check, &token).await?;
        mirror.request(Finish, &token).await;
        sleep(Duration::from_micros(rand::random_range(
            span_us / 2..span_us,
        )))
        .await;
        let resumes = round % 5 == 4;
        if round % 3 != 0 {
            mirror.kill().await?;
        }
        mirror
            .request(if resumes { Finish } else { Follow }, &token)
            .await;
        if round % 3 != 1 {
            fail_over(&mut cluster, false).await?;
        }
        mirror.restart().await?;
        let has_finished = mirror
            .wait("an answer", |report| report.answer.is_some())
            .await?
            .phase()
            == MirrorPhase::Finished;
        let mut target = cluster.client(cluster.primary().await?).await;
        assert!(has_finished || !resumes, "{}", mirror.log());
        assert_eq!(target.delete("absent", None).await.is_ok(), has_finished);
        assert_eq!(
            source.delete("absent", None).await.is_ok(),
            !has_finished,
            "{}",
            mirror.log()
        );
        if !resumes {
            outcomes[usize::from(has_finished)] += 1;
            span_us = span_us * if has_finished { 7 } else { 12 } / 10;
        }
        if has_finished {
            assert_eq!(contents(&mut target).await?, contents(&mut source).await?);
            disarm(&mut source).await?;
            (cluster, mirror) = follow(&etcd, 2, &[]).await?;
        }
    }
    eprintln!("aborted and finished: {outcomes:?}");
    assert!(!outcomes.contains(&0));
    Ok(())
}

#[tokio::test]
#[ignore = "grants 10,000 leases"]
async fn many_leases_move_and_a_watch_on_a_standby_stays_open() -> Result<()> {
    let (etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 2, &[]).await?;
    let mut target = cluster.ha_client(1).await?;
    let mut events = target.watch("opened", None).await?;
    let grant = async |(mut source, group): (Client, i64)| {
        for _ in 0..200 {
            let id = source.lease_grant(1_000 + group, None).await?.id();
            source
                .put(id.to_string(), "", Some(PutOptions::new().with_lease(id)))
                .await?;
        }
        anyhow::Ok(())
    };
    futures::future::try_join_all(std::iter::repeat(source.clone()).zip(0..50).map(grant)).await?;
    eprintln!("{:?}", mirror.reach(Finish, "cutover").await?);
    assert_eq!(
        contents(&mut cluster.client(0).await).await?,
        contents(&mut source).await?
    );
    put(&mut target, "opened", "").await?;
    while timeout(Duration::from_mins(1), events.message())
        .await??
        .context("closed")?
        .events()
        .is_empty()
    {}
    Ok(())
}
