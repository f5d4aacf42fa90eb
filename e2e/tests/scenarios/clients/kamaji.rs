//! Real Kamaji runs on the chart's preset. Two tenants with sidecars lose no write with the primary's
//! host. One is deleted, and its keys go. A third moves in from etcd by the manual's command.

use std::time::{Duration, Instant};

use etcd_client::GetOptions;
use futures::future::{join, try_join};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use serde_json::{Value, json};
use standby_api::names::LABEL_RELAY_FOR;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::failover::switch_over_to;
use standby_e2e::kubernetes::Kubernetes;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::api_server::{History, wait_for_writes};
use standby_e2e::manual::example;
use standby_e2e::{faults, paths};

use crate::runner::TestEnv;
use crate::support::backups;
use crate::support::cert_manager::{credentials, using};
use crate::support::kamaji::{Kamaji, expect_served, with_kamaji};

/// A controller loses its leadership after 10 s.
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The hosts are too small for the default requests.
const VALUES: &str = "--set=preset=kamaji,spec.relay.mode=Sidecar,spec.storage.size=1Gi,\
    spec.storage.deletionPolicy=Delete,spec.resources.requests.cpu=10m";

/// Kamaji 1.0.0 looks for `Complete` only in a Job's first condition, where Kubernetes has put
/// another since 1.31.
const FINISH_MIGRATION: &str = r#"
until job=$(kubectl get jobs -o name | grep migrate); do sleep 1; done
kubectl wait "$job" --for=condition=Complete --timeout=3m
kubectl patch "$job" --subresource=status --type=json \
    -p '[{"op": "move", "from": "/status/conditions/1", "path": "/status/conditions/0"}]'"#;

pub async fn run(env: &TestEnv) -> Result<()> {
    let host = env.cluster.host(HOSTS[0]);
    with_kamaji(env, host, async |kamaji| check(env, kamaji).await).await
}

async fn check(env: &TestEnv, kamaji: &Kamaji<'_>) -> Result<()> {
    let chart = paths::cluster_chart();
    kamaji
        .helm(&["install", "db", &chart.to_string_lossy(), VALUES])
        .await?;
    kamaji.install_etcd().await?;
    let db = backups::existing(env, "db");
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    kamaji.install("db").await?;

    let labels = json!({LABEL_RELAY_FOR: format!("db.{}", env.namespace)});
    let create = |name| kamaji.create_tenant(name, "db", &labels);
    let (red, blue) = Box::pin(try_join(create("red"), create("blue"))).await?;
    Box::pin(lose_primarys_host(&db, kamaji, [&red, &blue])).await?;

    let before = stored_keys(env, &db, "blue").await?;
    kamaji.shell("kubectl delete tcp/blue --timeout=2m").await?;
    let counts = [
        before,
        stored_keys(env, &db, "blue").await?,
        stored_keys(env, &db, "red").await?,
    ];
    ensure(counts.map(|count| count > 0) == [true, false, true], || {
        format!("blue before and after its deletion, and red, have {counts:?} keys")
    })?;
    Box::pin(move_in(env, &db, kamaji, &labels)).await
}

async fn lose_primarys_host(
    db: &Database<'_>,
    kamaji: &Kamaji<'_>,
    [red, blue]: [&Kubernetes; 2],
) -> Result<()> {
    let sidecars = "kubectl get pods -l kamaji.clastix.io/name \
        --no-headers -o 'custom-columns=:.spec.initContainers[*].name'";
    let sidecars = kamaji.shell(sidecars).await?;
    ensure(
        sidecars.lines().count() >= 2 && sidecars.lines().all(|name| name == "standby-relay"),
        || format!("the tenants' sidecars are {sidecars:?}"),
    )?;
    if faults::host_of(db.cluster, &db.primary().await?)?.name == kamaji.host.name {
        switch_over_to(db, &db.standby().await?.name_any()).await?;
    }
    let primary = db.primary().await?;
    let histories = [&History::default(), &History::default()];
    let load = join(
        Box::pin(histories[0].record::<ConfigMap>(red.objects("default"))),
        Box::pin(histories[1].record::<Secret>(blue.objects("default"))),
    );
    let fail_over = async {
        wait_for_writes(histories).await?;
        let start = Instant::now();
        faults::host_of(db.cluster, &primary)?.power_off().await?;
        wait_for_writes(histories).await?;
        for (history, name) in histories.into_iter().zip(["red", "blue"]) {
            let pause = history.longest_pause(start);
            eprintln!("       {name}: writes paused for {pause:.1?}");
            ensure(pause < PAUSE_MAX, || format!("{name} paused for {pause:?}"))?;
            history.verify(name).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = Box::pin(fail_over) => result,
        _ = load => Err(Error::Unexpected("the load has stopped".to_owned())),
    }?;
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&primary.name_any()).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

async fn move_in(
    env: &TestEnv,
    db: &Database<'_>,
    kamaji: &Kamaji<'_>,
    labels: &Value,
) -> Result<()> {
    let green = kamaji.create_tenant("green", "default", labels).await?;
    expect_served(
        &green,
        "kubectl create configmap kept --from-literal=store=etcd",
    )
    .await?;
    let command = example("shared-store.md", "Kamaji")?.replace("TENANT", "green");
    kamaji.shell(&(command + FINISH_MIGRATION)).await?;
    kamaji.wait_for_tenant("green", "db").await?;
    kamaji.shell("kubectl delete pod kamaji-etcd").await?;
    expect_served(
        &green,
        "kubectl label --overwrite configmap/kept moved=true",
    )
    .await?;
    let kept = expect_served(
        &green,
        "kubectl get configmap kept -o 'jsonpath={.data.store}'",
    )
    .await?;
    let keys = stored_keys(env, db, "green").await?;
    ensure(kept == "etcd" && keys > 0, || {
        format!("green has {kept:?} and {keys} keys")
    })
}

/// The number of keys below the prefix that Kamaji gives a tenant.
async fn stored_keys(env: &TestEnv, db: &Database<'_>, tenant: &str) -> Result<i64> {
    let root = credentials(env, "db-kamaji-root").await?;
    let mut client = using(&db.target().await?, &root)
        .long_timeout_client()
        .await?;
    let prefix = format!("/{}_{tenant}/", env.namespace.replace('-', "_"));
    let options = GetOptions::new().with_prefix().with_count_only();
    Ok(client.get(prefix, Some(options)).await?.count())
}
