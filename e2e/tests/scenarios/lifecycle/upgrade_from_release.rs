//! Upgrades from the first release to this build under load, kills the primary in the middle of the
//! rollout, and rolls back. No acknowledged write is lost.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::reasons::Fault;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::Fixture;
use standby_e2e::load::checked::CheckedWorkload;
use standby_e2e::load::etcd::CheckedLoad;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::progress::Progress;
use standby_e2e::{faults, images, paths, released};

use crate::runner::{OPERATORS, TestEnv};

/// Includes compiling the release if it is not cached.
pub const TIMEOUT: Duration = Duration::from_mins(40);
const ROLLOUT_TIMEOUT: Duration = Duration::from_mins(5);

pub async fn run(env: &TestEnv) -> Result<()> {
    install(env, released::FIRST).await?;
    let db = env.database("db").await?;
    let load: Box<dyn CheckedWorkload> =
        Box::new(CheckedLoad::start_without_forwarding(&db).await?);
    let mut fixture = Fixture::with_load(db, load).await?;
    upgrade(&mut fixture, released::FIRST).await?;
    roll_back(&fixture, released::FIRST).await?;
    fixture.finish().await?;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await
}

/// Replaces the operator with that of a release.
pub async fn install(env: &TestEnv, commit: &str) -> Result<()> {
    let release = released::build(commit, &Progress::new()).await?;
    env.cluster.load(&release.images).await?;
    operator::deploy(&env.cluster, &release.chart, commit, OPERATORS).await
}

/// Upgrades to this build, with a failover in the middle.
pub async fn upgrade(fixture: &mut Fixture<'_>, from: &str) -> Result<()> {
    wait_until_all_run(&fixture.db, from).await?;
    operator::deploy(fixture.db.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    kill_old_primary_once_standby_is_new(fixture, from).await?;
    wait_until_all_run(&fixture.db, images::TAG).await?;
    fixture.reset_baseline().await
}

/// Reverses [`upgrade`].
pub async fn roll_back(fixture: &Fixture<'_>, to: &str) -> Result<()> {
    let rollback = [
        "rollback",
        RELEASE,
        "-n",
        OPERATOR_NAMESPACE,
        "--force-conflicts",
    ];
    fixture.db.cluster.api.helm(&rollback).await?;
    wait_until_all_run(&fixture.db, to).await?;
    fixture.wait_for_writes("rollback").await.map(drop)
}

/// Makes a node of this build take over from a node of the release.
async fn kill_old_primary_once_standby_is_new(fixture: &mut Fixture<'_>, old: &str) -> Result<()> {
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
    ensure(runs(&primary, old).is_ok(), || {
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
