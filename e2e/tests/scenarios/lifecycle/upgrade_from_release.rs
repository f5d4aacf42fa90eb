//! Upgrades from the last release to this build under load, kills the primary in the middle of the
//! rollout, and rolls back. No acknowledged write is lost, and a cluster that names its image keeps
//! its pods.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::reasons::Fault;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER, RELAY, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::Fixture;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::progress::Progress;
use standby_e2e::{faults, images, paths, released};

use crate::runner::{OPERATORS, TestEnv};

/// Includes compiling the release if it is not cached.
pub const TIMEOUT: Duration = Duration::from_mins(40);
const ROLLOUT_TIMEOUT: Duration = Duration::from_mins(5);

pub async fn run(env: &TestEnv) -> Result<()> {
    install(env).await?;
    let image = format!("  image: standby-node:{}\n", released::COMMIT);
    let pinned = env
        .database_with(&(manifest("pinned") + RELAY + &image))
        .await?;
    pinned.wait_for_relays().await?;
    let list = "kubectl get pods -l app.kubernetes.io/instance=pinned \
                -o 'jsonpath={.items[*].metadata.uid}'";
    let pinned_pods = async || env.cluster.api.shell(&env.namespace, list).await;
    let before = pinned_pods().await?;
    ensure(before.split_whitespace().count() == 6, || {
        format!("expected three nodes and three relays: {before}")
    })?;

    let mut fixture = env.fixture().await?;
    upgrade(&mut fixture).await?;
    roll_back(&fixture).await?;
    fixture.finish().await?;
    let after = pinned_pods().await?;
    ensure(after == before, || {
        format!("the pods {before} became {after}")
    })?;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await
}

/// Replaces the operator with that of the last release.
pub async fn install(env: &TestEnv) -> Result<()> {
    let release = released::build(&Progress::new()).await?;
    env.cluster.load(&release.images).await?;
    operator::deploy(&env.cluster, &release.chart, released::COMMIT, OPERATORS).await
}

/// Upgrades to this build, with a failover in the middle.
pub async fn upgrade(fixture: &mut Fixture<'_>) -> Result<()> {
    wait_until_all_run(&fixture.db, released::COMMIT).await?;
    operator::deploy(fixture.db.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    kill_old_primary_once_standby_is_new(fixture).await?;
    wait_until_all_run(&fixture.db, images::TAG).await?;
    fixture.reset_baseline().await
}

/// Reverses [`upgrade`].
pub async fn roll_back(fixture: &Fixture<'_>) -> Result<()> {
    let rollback = [
        "rollback",
        RELEASE,
        "-n",
        OPERATOR_NAMESPACE,
        "--force-conflicts",
    ];
    fixture.db.cluster.api.helm(&rollback).await?;
    wait_until_all_run(&fixture.db, released::COMMIT).await?;
    fixture.wait_for_writes("rollback").await.map(drop)
}

/// Makes a node of this build take over from a node of the release.
async fn kill_old_primary_once_standby_is_new(fixture: &mut Fixture<'_>) -> Result<()> {
    let db = &fixture.db;
    poll_until(
        "a synchronous standby of this build",
        ROLLOUT_TIMEOUT,
        async || {
            let standby = db.standby().await.map_err(|error| error.to_string())?;
            runs(&standby, images::TAG)
        },
    )
    .await?;
    let epoch = db.status().await?.epoch.unwrap_or_default();
    let primary = db.primary().await?;
    ensure(runs(&primary, released::COMMIT).is_ok(), || {
        "the rollout reached the primary before it could be killed".to_owned()
    })?;

    fixture.mark_fault();
    faults::kill_container(fixture.db.cluster, &primary, NODE_CONTAINER)?;
    let failover = fixture.db.wait_for_failover_after(epoch).await?;
    ensure(failover.fault != Fault::Switchover.as_str(), || {
        format!("expected a failover, but the primary switched over: {failover:?}")
    })?;
    fixture
        .wait_for_writes("primary killed during the upgrade")
        .await
        .map(drop)
}

/// Waits until every node runs the image with this tag and the cluster is ready.
pub async fn wait_until_all_run(db: &Database<'_>, tag: &str) -> Result<()> {
    let nodes = db.status().await?.nodes;
    ensure(nodes.len() == 3, || {
        format!("expected three nodes: {nodes:?}")
    })?;
    for node in nodes {
        wait_until_runs(db, &node.name, tag).await?;
        db.wait_until_healthy(&node.name).await?;
    }
    db.wait_until_ready(ROLLOUT_TIMEOUT).await
}

/// Waits until a pod has the image with this tag.
pub async fn wait_until_runs(db: &Database<'_>, pod: &str, tag: &str) -> Result<()> {
    poll_until(
        &format!("{pod} to run {tag}"),
        ROLLOUT_TIMEOUT,
        async || runs(&db.pod(pod).await.map_err(|error| error.to_string())?, tag),
    )
    .await
}

fn runs(pod: &Pod, tag: &str) -> std::result::Result<(), String> {
    let image = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.containers[0].image.as_deref());
    match image {
        Some(image) if image.ends_with(&format!(":{tag}")) => Ok(()),
        other => Err(format!("{} runs {other:?}", pod.name_any())),
    }
}
