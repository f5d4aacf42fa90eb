//! Each kind of source: the versions of etcd, kine, and another cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{
    AlarmAction, AlarmType, Client, Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp,
};
use standby_control::v1::MirrorGoal::{Finish, Freeze};
use standby_control::v1::MirrorPhase;
use standby_testkit::{Polling, RealEtcd, connect, free_port, http, programs};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::cutover::moves_under_load;
use super::{
    FOLLOW, assert_fails, contents, follow, one_member, put, restore, start_on, write_mixed,
};
use crate::support::binary;

#[tokio::test]
async fn import_copies_a_running_etcd_and_restore_clones_the_copy() -> Result<()> {
    let ((etcd, mut source), dir) = (one_member().await?, tempfile::tempdir()?);
    let revision = write_mixed(&mut source).await?;
    source.compact(revision, None).await?;
    source.lease_grant(600, None).await?;
    let mut import = Command::new(binary());
    import.args(["import", &etcd.urls[0], "--data-dir=data", "--name=node-0"]);
    let output = import.current_dir(&dir).output().await?;
    let end = format!("{}; the time of its last write is unknown\n", etcd.urls[0]);
    assert!(output.stdout.ends_with(end.as_bytes()), "{output:?}");
    let copy = start_on(dir.path(), 2, &[]).await?;
    let urls = format!(
        "--etcd-endpoints={},{}",
        copy.client_url(1),
        copy.client_url(0)
    );
    restore(dir.path(), &[urls], &["--revisions=keep"]).await?;
    let clone = start_on(dir.path(), 1, &[]).await?;
    assert_eq!(
        contents(&mut clone.client(0).await).await?,
        contents(&mut source).await?
    );
    assert_eq!(clone.fresh_report(0).await?.level, 5);
    Ok(())
}

#[tokio::test]
async fn an_etcd_that_was_restored_with_a_bump_is_copied_and_followed() -> Result<()> {
    let (mut etcd, mut source) = one_member().await?;
    put(&mut source, "before", "x").await?;
    etcd.restore_with_bump(1_000_000_000).await?;
    let (cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    let mut source = etcd.client().await?;
    let revision = write_mixed(&mut source).await?;
    mirror
        .wait("the writes", |report| report.target_revision == revision)
        .await?;
    source.compact(revision, None).await?;
    assert!(put(&mut source, "after", "x").await? > 1_000_000_000);
    mirror.reach(Finish, "cutover").await?;
    assert_eq!(
        contents(&mut cluster.client(0).await).await?,
        contents(&mut source).await?
    );
    Ok(())
}

#[tokio::test]
async fn the_first_copy_includes_the_writes_after_its_snapshot() -> Result<()> {
    let (etcd, mut source) = one_member().await?;
    let flags = etcd.flags();
    // Repeated until a write falls between the snapshot and the end of the import.
    for _ in 0..100 {
        let dir = tempfile::tempdir()?;
        let writing = async {
            loop {
                put(&mut source, "counter", "x").await?;
                write_mixed(&mut source).await?;
            }
        };
        let message = tokio::select! {
            message = restore(dir.path(), &flags, FOLLOW) => message,
            failure = Box::pin(writing) => failure,
        }?;
        let Some((_, snapshot)) = message.split_once("its snapshot had revision ") else {
            continue;
        };
        let cluster = start_on(dir.path(), 2, &[]).await?;
        let mut target = cluster.client(0).await;
        let copied = target
            .status()
            .await?
            .header()
            .context("no header")?
            .revision();
        assert!(copied > snapshot.parse()?, "{message}");
        cluster
            .start_mirror(&flags)
            .await?
            .reach(Finish, "cutover")
            .await?;
        assert_eq!(contents(&mut target).await?, contents(&mut source).await?);
        return Ok(());
    }
    anyhow::bail!("no copy had a write after its snapshot")
}

/// Copies `etcd` into `dir` while it takes writes to keys, or else to roles. Repeats that until one
/// falls within the copy, and returns the message that says so.
async fn copy_busy(etcd: &RealEtcd, dir: &Path, has_keys: bool, flags: &[&str]) -> Result<String> {
    let (mut source, endpoints) = (etcd.client().await?, etcd.flags());
    for _ in 0..100 {
        let writing = async {
            loop {
                let name = rand::random::<u64>().to_string();
                if has_keys {
                    put(&mut source, &name, "x").await?;
                } else {
                    source.role_add(name).await?;
                }
            }
        };
        let message = tokio::select! {
            message = restore(dir, &endpoints, flags) => message,
            failure = Box::pin(writing) => failure,
        }?;
        if message.contains("lacks those writes") {
            return Ok(message);
        }
        std::fs::remove_dir_all(dir.join("data"))?;
    }
    anyhow::bail!("no copy had a write after its snapshot")
}

#[tokio::test]
async fn a_copy_that_misses_writes_fails_and_its_retry_starts_over() -> Result<()> {
    let ((etcd, mut source), dir) = (one_member().await?, tempfile::tempdir()?);
    let as_in_a_pod = ["--if-empty", "--revisions=keep"];
    for (has_keys, cause) in [(true, "from revision"), (false, "users or roles")] {
        let refused = copy_busy(&etcd, dir.path(), has_keys, &as_in_a_pod).await;
        let error = refused.expect_err("the copy is incomplete").to_string();
        for part in ["[CopyIncomplete]", cause, "etcd.allowMissingWrites"] {
            assert!(error.contains(part), "{error}");
        }
    }
    put(&mut source, "last", "x").await?;
    restore(dir.path(), &etcd.flags(), &as_in_a_pod).await?;
    let copy = start_on(dir.path(), 1, &[]).await?;
    assert_eq!(
        contents(&mut copy.client(0).await).await?,
        contents(&mut source).await?
    );
    let other = tempfile::tempdir()?;
    let allowed = copy_busy(&etcd, other.path(), true, &["--allow-missing-writes"]);
    allowed.await.map(drop)
}

#[tokio::test]
async fn an_import_that_may_miss_writes_jumps() -> Result<()> {
    let ((etcd, _), dir) = (one_member().await?, tempfile::tempdir()?);
    let mut import = Command::new(binary());
    import.args(["import", &etcd.urls[0], "--data-dir=data"]);
    let output = import.arg("--allow-missing-writes").current_dir(&dir);
    let said = String::from_utf8(output.output().await?.stdout)?;
    assert!(said.contains("it continues from"), "{said}");
    Ok(())
}

async fn v2_keys_fail_the_copy(program: &Path) -> Result<()> {
    let copy =
        async |etcd: &RealEtcd| restore(tempfile::tempdir()?.path(), &etcd.flags(), &[]).await;
    for has_tls in [false, true] {
        for flags in [&[][..], &["--enable-v2"]] {
            let message = copy(&RealEtcd::start_with(program, has_tls, flags).await?).await?;
            assert!(!message.contains("v2"), "{message}");
        }
    }
    let etcd = RealEtcd::start_with(program, false, &["--enable-v2"]).await?;
    let stream = TcpStream::connect(etcd.urls[0].trim_start_matches("http://")).await?;
    let request = http::request("PUT /v2/keys/flannel?value=x", "", "");
    let response = http::send(stream, &request).await?;
    assert!(response.starts_with("HTTP/1.1 201"), "{response}");
    assert_fails(copy(&etcd).await, "etcd.allowMissingKeys");
    let dir = tempfile::tempdir()?;
    assert_fails(
        restore(dir.path(), &etcd.flags(), FOLLOW).await,
        "[CopyIncomplete]",
    );
    let allowed = [FOLLOW, &["--allow-missing-keys"]].concat();
    let message = restore(dir.path(), &etcd.flags(), &allowed).await?;
    assert!(message.contains("has keys of the v2 API"), "{message}");
    Ok(())
}

#[tokio::test]
#[ignore = "installs etcd 3.4 from conda-forge"]
async fn etcd_3_4_moves_in() -> Result<()> {
    let prefix = Path::new(env!("CARGO_TARGET_TMPDIR")).join("etcd-3.4");
    let program = prefix.join("bin/etcd");
    if !program.exists() {
        let mut install = Command::new("micromamba");
        install
            .args(["create", "-qy", "-c", "conda-forge", "etcd=3.4.16", "-p"])
            .arg(prefix);
        ensure!(
            install
                .status()
                .await
                .context("this test needs micromamba")?
                .success()
        );
    }
    // In this version, a NOSPACE alarm lifts the freeze.
    let etcd = RealEtcd::start(&program, 1, false).await?;
    let (_cluster, mut mirror) = follow(&etcd, 1, &[]).await?;
    mirror.reach(Freeze, "lifted").await?;
    etcd.client()
        .await?
        .alarm(AlarmAction::Activate, AlarmType::Nospace, None)
        .await?;
    mirror
        .wait("the abort", |report| {
            report.phase() == MirrorPhase::Following
        })
        .await?;
    assert_fails(mirror.reach(Finish, "lifted").await, "writes again");
    etcd.client().await?.role_add("late").await?;
    assert_fails(
        mirror.reach(Finish, "new role").await,
        "[SourceAuthChanged]",
    );
    let mut guarded = RealEtcd::start(&program, 1, false).await?;
    guarded.enable_auth("secret").await?;
    let (_cluster, mut mirror) = follow(&guarded, 1, &[]).await?;
    assert_fails(mirror.reach(Finish, "at once").await, "--freeze-only");
    put(&mut guarded.client().await?, "writable", "").await?;
    v2_keys_fail_the_copy(&program).await?;
    Box::pin(moves_under_load(&program)).await
}

#[tokio::test]
#[ignore = "builds etcd 3.5"]
async fn etcd_3_5_moves_in() -> Result<()> {
    let program = programs::build(&programs::ETCD_3_5, "etcd");
    v2_keys_fail_the_copy(&program).await?;
    Box::pin(moves_under_load(&program)).await
}

#[tokio::test]
#[ignore = "builds etcd 3.6"]
async fn etcd_3_6_moves_in() -> Result<()> {
    let program = programs::build(&programs::ETCD_3_6, "etcd");
    Box::pin(moves_under_load(&program)).await
}

/// Writes as a kube-apiserver does. A `revision` of 0 creates the key.
async fn write_object(client: &mut Client, key: &str, revision: i64, lease: i64) -> Result<i64> {
    let put = TxnOp::put(
        key,
        format!("{key} {revision}"),
        Some(PutOptions::new().with_lease(lease)),
    );
    let txn = Txn::new().when([Compare::mod_revision(key, CompareOp::Equal, revision)]);
    let get = Vec::from_iter((revision > 0).then(|| TxnOp::get(key, None)));
    let reply = client.txn(txn.and_then([put]).or_else(get)).await?;
    ensure!(reply.succeeded(), "{key} is not at revision {revision}");
    Ok(reply.header().context("no header")?.revision())
}

async fn objects(client: &mut Client) -> Result<Vec<String>> {
    let reply = client
        .get("", Some(GetOptions::new().with_all_keys()))
        .await?;
    let objects = reply
        .kvs()
        .iter()
        .filter(|pair| pair.key() != b"compact_rev_key");
    let objects = objects.map(|pair| {
        (
            pair.key_str(),
            pair.value_str(),
            pair.create_revision(),
            pair.mod_revision(),
            pair.lease(),
        )
    });
    Ok(objects.map(|object| format!("{object:?}")).collect())
}

#[tokio::test]
#[ignore = "builds kine"]
async fn kine_is_copied_with_its_resource_versions_and_leases() -> Result<()> {
    let mut kine = Command::new(programs::build(&programs::KINE, "kine"));
    let dir = tempfile::tempdir()?;
    let address = format!("127.0.0.1:{}", free_port()?);
    let _kine = kine
        .args(["--metrics-bind-address=0", "--listen-address", &address])
        .current_dir(&dir)
        .kill_on_drop(true)
        .spawn()?;
    let url = format!("http://{address}");
    let listens = async || tokio::net::TcpStream::connect(&address).await.is_ok();
    Polling::new(Duration::from_mins(1), 50)
        .until("kine to start", listens)
        .await?;
    let mut source = connect(&url).await.context("no client")?;
    let lease = source.lease_grant(3_600, None).await?.id();
    let created = write_object(&mut source, "outside", 0, 0).await?;
    for at in 0..2_500 {
        write_object(
            &mut source,
            &format!("/registry/pods/{at}"),
            0,
            at % 2 * lease,
        )
        .await?;
    }
    let updated = write_object(&mut source, "outside", created, 0).await?;
    let flags = [format!("--etcd-endpoints={url}")];
    assert_fails(
        restore(dir.path(), &flags, FOLLOW).await,
        "[SourceUnsupported]",
    );
    restore(dir.path(), &flags, &["--revisions=jump"]).await?;
    let cluster = start_on(dir.path(), 1, &[]).await?;
    let mut target = cluster.client(0).await;
    let copied = objects(&mut target).await?;
    assert!(copied.len() > 2_500);
    assert_eq!(copied, objects(&mut source).await?);
    assert_eq!(
        target.lease_time_to_live(lease, None).await?.granted_ttl(),
        3_600
    );
    assert!(write_object(&mut target, "outside", updated, 0).await? > updated + 1);
    put(&mut source, "\u{e9}", "").await?;
    assert_fails(restore(dir.path(), &flags, &[]).await, "ASCII");
    Ok(())
}
