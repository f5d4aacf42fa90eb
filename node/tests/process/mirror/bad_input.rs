//! Sources that cannot be copied or followed. Each cause has its reason.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result};
use standby_control::session::OperatorSession;
use standby_control::v1;
use standby_control::v1::MirrorGoal::{Check, Finish};
use standby_core::identity;
use standby_testkit::{Ca, RealEtcd, Tmpfs, free_port, programs};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio_rustls::TlsConnector;

use super::{FOLLOW, assert_fails, follow, one_member, put, restore, start_on};
use crate::support::binary;

/// Replaces or removes files of the credentials, and puts them back.
async fn assert_bad_credentials_fail(etcd: &RealEtcd, dir: &Path) -> Result<()> {
    let flags = etcd.flags();
    let other_ca = Ca::new("other").own.0;
    let cases: [(&[&str], Option<&str>, &str, &str); 8] = [
        (
            &["password"],
            Some("wrong"),
            "[SourceAccessDenied]",
            "authentication failed",
        ),
        (
            &["username", "password"],
            None,
            "[SourceAccessDenied]",
            "root role",
        ),
        (
            &["username"],
            Some("app"),
            "[SourceAccessDenied]",
            "root role",
        ),
        (
            &["ca.crt"],
            Some(&other_ca),
            "[SourceAccessDenied]",
            "ca.crt",
        ),
        (
            &["tls.crt", "tls.key"],
            None,
            "[SourceAccessDenied]",
            "tls.crt",
        ),
        (&["tls.key"], None, "[InvalidConfiguration]", "together"),
        (
            &["ca.crt"],
            Some("text"),
            "[InvalidConfiguration]",
            "no PEM",
        ),
        (
            &["ca.crt", "tls.crt", "tls.key", "password", "username"],
            None,
            "[InvalidConfiguration]",
            "Secret",
        ),
    ];
    fs::write(etcd.credentials_dir().join("username"), "\u{feff}root\r\n")?;
    for (names, content, reason, cause) in cases {
        let mut originals = Vec::new();
        for path in names.iter().map(|name| etcd.credentials_dir().join(name)) {
            originals.push((path.clone(), fs::read(&path)?));
            content.map_or_else(
                || fs::remove_file(&path),
                |content| fs::write(&path, content),
            )?;
        }
        let result = restore(dir, &flags, &[]).await;
        assert_fails(result.as_ref(), reason);
        assert_fails(result, cause);
        originals
            .into_iter()
            .try_for_each(|(path, bytes)| fs::write(path, bytes))?;
    }
    Ok(())
}

#[tokio::test]
async fn a_failed_copy_names_its_cause_and_is_never_served() -> Result<()> {
    let mut etcd = RealEtcd::start(programs::etcd(), 1, true).await?;
    let mut source = etcd.client().await?;
    let dir = tempfile::tempdir()?;
    put(&mut source, "a", vec![0; 4096]).await?;
    source.user_add("app", "secret", None).await?;
    etcd.enable_auth("secret").await?;
    let flags = etcd.flags();
    assert_bad_credentials_fail(&etcd, dir.path()).await?;
    for (flag, reason) in [
        ("--etcd-endpoints=no scheme", "[InvalidConfiguration]"),
        ("--quota-backend-bytes=4096", "[SourceExceedsQuota]"),
    ] {
        assert_fails(restore(dir.path(), &flags, &[flag]).await, reason);
    }
    let jumping = restore(dir.path(), &flags, &["--follow", "--cluster-id=loopback"]).await;
    assert_fails(jumping, "--revisions keep");
    let mut node = Command::new(binary());
    node.args([
        "--standalone",
        "--name=node-0",
        "--data-dir=data",
        "--client-listen=127.0.0.1:0",
    ]);
    let output = node.current_dir(&dir).output().await?;
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("restore"),
        "{output:?}"
    );
    restore(dir.path(), &flags, FOLLOW).await?;
    etcd.kill(0).await?;
    assert_fails(
        restore(tempfile::tempdir()?.path(), &flags, &[]).await,
        "[SourceUnreachable]",
    );
    Ok(())
}

#[tokio::test]
async fn a_source_that_differs_or_is_compacted_is_never_frozen() -> Result<()> {
    let ((etcd, mut source), (other, _)) = tokio::try_join!(one_member(), one_member())?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.kill().await?;
    let mut misled = cluster.start_mirror(&other.flags()).await?;
    assert_fails(misled.reach(Finish, "other").await, "[SourceChanged]");
    put(&mut source, "a", "1").await?;
    let revision = put(&mut source, "a", "2").await?;
    source.compact(revision, None).await?;
    mirror.restart().await?;
    let report = mirror
        .wait("the compaction", |report| {
            report.failure_reason == "SourceCompacted"
        })
        .await?;
    assert_eq!(
        (report.target_revision, report.source_revision),
        (1, revision)
    );
    assert_fails(mirror.reach(Finish, "compacted").await, "[SourceCompacted]");
    put(&mut source, "a", "3").await?;
    assert!(cluster.fresh_report(0).await?.mirroring);
    Ok(())
}

#[tokio::test]
async fn a_grpc_proxy_is_never_frozen_and_copied_only_without_a_namespace() -> Result<()> {
    let (etcd, mut source) = one_member().await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.kill().await?;
    put(&mut source, "tenant/key", "").await?;
    for namespace in ["tenant/", ""] {
        let dir = tempfile::tempdir()?;
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut proxy = Command::new(programs::etcd());
        proxy.args(["grpc-proxy", "start", "--namespace", namespace]);
        proxy.args(["--endpoints", &etcd.urls[0], "--listen-addr", &address]);
        proxy.current_dir(&dir).stderr(Stdio::null());
        let _proxy = proxy.kill_on_drop(true).spawn()?;
        let flags = [format!("--etcd-endpoints=http://{address}")];
        let mut mirror = cluster.start_mirror(&flags).await?;
        mirror
            .wait("the proxy", |report| !report.source_version.is_empty())
            .await?;
        for (goal, token) in [(Check, "dry run"), (Finish, "cutover")] {
            assert_fails(mirror.reach(goal, token).await, "is a gRPC proxy");
        }
        let follows = ["--follow", "--revisions=keep", "--cluster-id=loopback"];
        assert_fails(
            restore(dir.path(), &flags, &follows).await,
            "cannot be followed",
        );
        match restore(dir.path(), &flags, &[]).await {
            copied if namespace.is_empty() => drop(copied?),
            refused => assert_fails(refused, "with a --namespace"),
        }
    }
    put(&mut source, "writable", "").await.map(drop)
}

#[tokio::test]
async fn a_hash_mismatch_stops_the_cutover() -> Result<()> {
    // All loopback clusters have the same ID, as an etcd has that is created again.
    let start = || crate::support::start::<etcd_client::Client>(1);
    let (first, second) = tokio::join!(start(), start());
    put(&mut first.client(0).await, "a", "first").await?;
    put(&mut second.client(0).await, "a", "second").await?;
    let flags =
        [&first, &second].map(|source| format!("--etcd-endpoints={}", source.client_url(0)));
    let dir = tempfile::tempdir()?;
    restore(dir.path(), &flags[..1], FOLLOW).await?;
    let cluster = start_on(dir.path(), 1, &[]).await?;
    let mut mirror = cluster.start_mirror(&flags[1..]).await?;
    assert_fails(mirror.reach(Check, "dry run").await, "[HashMismatch]");
    assert_fails(mirror.reach(Finish, "cutover").await, "[HashMismatch]");
    put(&mut second.client(0).await, "a", "writable").await?;
    assert_eq!(
        mirror
            .wait("the write", |report| report.target_revision == 3)
            .await?
            .failure_reason,
        "HashMismatch"
    );
    Ok(())
}

#[tokio::test]
async fn a_node_takes_no_operator_command_from_a_mirror() -> Result<()> {
    let cluster = standby_testkit::LoopbackCluster::start_with_tls(binary(), &["mutual"]).await?;
    let tls = cluster
        .certificates()
        .context("no TLS")?
        .peer(identity::MIRROR)?;
    let stream = TcpStream::connect(cluster.node(0).control_address()).await?;
    let stream = TlsConnector::from(tls)
        .connect("node-0".try_into()?, stream)
        .await?;
    let mut session = OperatorSession::new(stream);
    let epoch = cluster.view()?.epoch.0;
    let order = Some(v1::order::Order::StepDown(v1::StepDown { epoch }));
    session.send(&v1::Order { sequence: 1, order })?;
    assert!(!matches!(session.recv().await, Ok(Some(_))));
    assert!(cluster.fresh_report(0).await?.serving);
    Ok(())
}

#[tokio::test]
#[ignore = "copies 40 MiB several times"]
async fn a_large_source_is_copied_in_fragments_or_names_the_limit() -> Result<()> {
    let (etcd, mut source) = one_member().await?;
    let (mut cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    let small_quota = follow(&etcd, 1, &["--quota-backend-bytes=16777216"]).await?;
    let small_memory = follow(&etcd, 1, &["--memory-limit=134217728"]).await?;
    mirror.kill().await?;
    for at in 0..40 {
        put(&mut source, &format!("{at:02}{}", "k".repeat(1 << 20)), "").await?;
    }
    small_quota
        .1
        .wait("the quota", |report| {
            report.failure_reason == "SourceExceedsQuota"
        })
        .await?;
    small_memory
        .1
        .wait("the limit", |report| {
            report.failure_reason == "SourceExceedsMemory"
        })
        .await?;
    drop((small_quota, small_memory));
    let dir = tempfile::tempdir()?;
    let flags = etcd.flags();
    assert_fails(
        restore(dir.path(), &flags, &["--memory-limit=134217728"]).await,
        "[SourceExceedsMemory]",
    );
    for (mib, what) in [(110, "snapshot"), (170, "data")] {
        let cause = format!("[SourceExceedsVolume] the source's {what}");
        assert_fails(restore(Tmpfs::mount(mib).path(), &flags, &[]).await, &cause);
    }
    let until = |end: &str| Some(etcd_client::DeleteOptions::new().with_range(end));
    source.delete("00", until("03")).await?;
    mirror.restart().await?;
    let checked = mirror.reach(Check, "fragments").await;
    checked.with_context(|| cluster.node(0).log_tail())?;
    source.delete("03", until("08")).await?;
    assert_fails(
        mirror.reach(Check, "above a segment").await,
        "[SourceUnsupported] the command has",
    );
    (cluster, mirror) = follow(&etcd, 1, &[]).await?;
    source.delete("08", until("99")).await?;
    assert_fails(
        mirror.reach(Finish, "oversized").await,
        "[SourceUnsupported] the changes of revision 44",
    );
    assert!(cluster.is_running(0)?);
    Ok(())
}
