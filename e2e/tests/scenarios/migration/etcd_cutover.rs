//! A kube-apiserver under load moves from three members of etcd to a `StandbyCluster`, without a
//! restart. The mirror and the primary are killed on the way, and one cutover is aborted. No object
//! is lost, no resource version goes back, informers do not list again, and a lock stays held.

use std::time::{Duration, Instant};

use etcd_client::{LeaseTimeToLiveOptions, LockOptions};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::tail;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::api_server::{History, LOG, connect, start_api_server, wait_for_writes};
use standby_e2e::manual::client_example;

use super::source::{NAMES, Source, wait_until_mirror_is_gone};
use super::steps::{cutover, etcd_certificates, follow, redirect_names, wait_until_following};
use crate::runner::TestEnv;

const PAUSE_MAX: Duration = Duration::from_secs(5);
const LEASE_SECONDS: i64 = 3_600;
const MIRROR: &str = "db-mirror";

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut source = Source::create(env).await?;
    let servers = NAMES.map(|name| format!("https://{name}:2379")).join(",");
    let storage = client_example("kube-apiserver", source.application.directory())?;
    let storage = storage.replace("https://db-relay:2379", &servers);
    let _server = start_api_server(&env.cluster, &source.application, &storage)?;
    let result = Box::pin(under_load(env, &mut source)).await;
    if result.is_err() {
        eprintln!("{}", tail(&source.application.directory().join(LOG)));
    }
    result
}

async fn under_load(env: &TestEnv, source: &mut Source) -> Result<()> {
    let api = connect(&env.cluster, &source.application).await?;
    let cached = History::default();
    let direct = History::default();
    let load = futures::future::join(
        Box::pin(cached.record::<ConfigMap>(api.objects("default"))),
        Box::pin(direct.record::<Secret>(api.objects("default"))),
    );
    tokio::select! {
        result = Box::pin(migrate(env, source, [&cached, &direct])) => result,
        _ = load => Err(Error::Unexpected("the load has stopped".to_owned())),
    }
}

async fn migrate(env: &TestEnv, source: &mut Source, histories: [&History; 2]) -> Result<()> {
    wait_for_writes(histories).await?;
    let db = follow(env, source, &etcd_certificates()).await?;
    let mut old = source.client().await?;
    let lease = old.lease_grant(LEASE_SECONDS, None).await?.id();
    let lock = old
        .lock("lock", Some(LockOptions::new().with_lease(lease)))
        .await?;

    Box::pin(kill_mirror_and_primary(&db)).await?;
    wait_until_following(&db, source).await?;
    Box::pin(rehearse(&db, source)).await?;
    wait_until_following(&db, source).await?;

    redirect_names(&db, source).await?;
    wait_for_writes(histories).await?;
    let start = Instant::now();
    cutover(&db, &["--freeze-only", "--yes"]).await?;
    source.kill().await?;
    cutover(&db, &["--yes"]).await?;
    wait_for_writes(histories).await?;
    let [cached, direct] = histories;
    let pause = cached.longest_pause(start).max(direct.longest_pause(start));
    eprintln!(
        "       the API server's writes paused for {} ms",
        pause.as_millis()
    );
    cached.verify("ConfigMaps").await?;
    direct.verify("Secrets").await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    wait_until_mirror_is_gone(&db).await?;

    let mut target = db.target().await?;
    target.tls = Some(source.tls.clone());
    let mut new = target.long_timeout_client().await?;
    let with_keys = Some(LeaseTimeToLiveOptions::new().with_keys());
    let held = new.lease_time_to_live(lease, with_keys).await?;
    ensure(
        held.granted_ttl() == LEASE_SECONDS && held.keys() == [lock.key()],
        || format!("the lock's lease is {held:?}"),
    )?;
    source.start().await?;
    expect_frozen(source).await?;
    source.compare(&mut new).await?;
    ensure(pause < PAUSE_MAX, || format!("writes paused for {pause:?}"))
}

async fn kill_mirror(db: &Database<'_>) -> Result<()> {
    faults::kill_container(db.cluster, &db.pod(MIRROR).await?, "backup")
}

async fn kill_mirror_and_primary(db: &Database<'_>) -> Result<()> {
    let epoch = db.status().await?.epoch.unwrap_or(0);
    faults::kill_container(db.cluster, &db.primary().await?, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    kill_mirror(db).await?;
    // A new pod restarts without a backoff when it is killed in turn.
    let delete = ["delete", "pod", MIRROR, "--now", "-n", &db.namespace];
    db.cluster.api.kubectl(&delete).await.map(drop)
}

/// A dry run leaves etcd writable, and so does an abort, even if another process froze it.
async fn rehearse(db: &Database<'_>, source: &Source) -> Result<()> {
    cutover(db, &["--dry-run"]).await?;
    source.client().await?.put("probe", "checked", None).await?;
    cutover(db, &["--freeze-only", "--yes"]).await?;
    expect_frozen(source).await?;
    kill_mirror(db).await?;
    cutover(db, &["--abort"]).await?;
    source.client().await?.put("probe", "thawed", None).await?;
    Ok(())
}

async fn expect_frozen(source: &Source) -> Result<()> {
    let written = source.client().await?.put("probe", "frozen", None).await;
    let is_refused = matches!(&written, Err(error) if error.to_string().contains("corrupt"));
    ensure(is_refused, || format!("etcd is not frozen: {written:?}"))
}
