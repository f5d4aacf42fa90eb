//! The setup that the tests of replica groups share: a home zone of two hosts, and a third host
//! behind a slow link.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use serde_json::{Value, json};
use standby_api::{GroupStatus, StandbyClusterStatus};
use standby_e2e::cluster::layout::{HOSTS, HostName};
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::Result;
use standby_e2e::faults::{FaultGuard, WanLink};
use standby_e2e::fixture::{Fixture, start_workload};
use standby_e2e::limits::{CHECK_TIMEOUT, CLUSTER_READY_TIMEOUT, WAN_DELAY};
use standby_e2e::load::records::{Reader, position};
use standby_e2e::operator::pin_operator_to;
use standby_workload::Target;

use crate::runner::TestEnv;

/// One of the two hosts at home.
pub const HOME_HOST: HostName = HOSTS[0];
/// The only host of the remote zone.
pub const REMOTE_HOST: HostName = HOSTS[2];
/// The name of the remote group.
pub const GROUP: &str = "far";
/// The start of its members' names.
pub const MEMBER_PREFIX: &str = "db-far-";
/// Its usual size.
pub const MEMBERS: usize = 3;
const REGION_LABEL: &str = "topology.kubernetes.io/region";

/// Puts each host into a region.
pub async fn label_hosts(env: &TestEnv, regions: [&str; 3]) -> Result<()> {
    for (host, region) in HOSTS.into_iter().zip(regions) {
        let node = env.cluster.layout.node_name(host);
        let label = format!("{REGION_LABEL}={region}");
        let arguments = ["label", "--overwrite", "node", &node, &label];
        env.cluster.api.kubectl(&arguments).await?;
    }
    Ok(())
}

/// Runs the operator on `operator_host`, and delays the link to the remote zone.
pub async fn separate_zones(
    env: &TestEnv,
    operator_host: HostName,
) -> Result<(WanLink, FaultGuard)> {
    label_hosts(env, ["home", "home", "remote"]).await?;
    pin_operator_to(&env.cluster, operator_host).await?;
    let link = WanLink::to_zone(env.cluster.layout, REMOTE_HOST);
    let delay = link.delay(WAN_DELAY).await?;
    Ok((link, delay))
}

/// The placement of pods in a region.
pub fn placement(region: &str) -> Value {
    json!({"nodeSelector": {REGION_LABEL: region}})
}

/// The remote group, as an item of `spec.replicaGroups`.
pub fn remote_group(instances: usize) -> Value {
    json!({"name": GROUP, "instances": instances, "placement": placement("remote")})
}

/// A manifest with three nodes at home and no group.
pub fn home_manifest() -> String {
    format!("{}  placement: {}\n", manifest("db"), placement("home"))
}

/// Creates a cluster with the remote group, and starts the checked load on all its nodes.
pub async fn fixture<'a>(env: &'a TestEnv, more_spec: &str) -> Result<Fixture<'a>> {
    let home = home_manifest();
    let group = remote_group(MEMBERS);
    let manifest = format!("{home}  replicaGroups: [{group}]\n{more_spec}");
    let db = env.database_with(&manifest).await?;
    wait_in_sync(&db, GROUP, MEMBERS).await?;
    let load = start_workload(&db).await?;
    Fixture::with_load(db, load).await
}

/// A group's part of the status.
pub fn status_of<'a>(
    status: &'a StandbyClusterStatus,
    name: &str,
) -> std::result::Result<&'a GroupStatus, String> {
    let found = status
        .replica_groups
        .iter()
        .find(|group| group.name == name);
    found.ok_or_else(|| format!("the status has no group {name}"))
}

/// Waits until a group has exactly `instances` nodes, all in sync and in its Service.
pub async fn wait_in_sync(db: &Database<'_>, name: &str, instances: usize) -> Result<GroupStatus> {
    let what = format!("{instances} nodes of {name} to be in sync");
    db.wait_for_status(&what, CLUSTER_READY_TIMEOUT, |now| {
        let group = status_of(now, name)?;
        let serving = group.nodes.iter().filter(|node| node.serving).count();
        (group.in_sync && serving == instances && group.nodes.len() == instances)
            .then(|| group.clone())
            .ok_or_else(|| format!("{group:?}"))
    })
    .await
}

/// The endpoints of the remote group's members, by pod name.
pub async fn members(db: &Database<'_>) -> Result<BTreeMap<String, Target>> {
    let mut all = db.targets_of_pods().await?;
    all.retain(|name, _| name.starts_with(MEMBER_PREFIX));
    Ok(all)
}

/// Waits until every member has what the primary has now, and returns that position.
pub async fn wait_for_members(db: &Database<'_>) -> Result<u64> {
    let newest = position(&db.target().await?).await?;
    for (name, member) in members(db).await? {
        let caught_up = async || match position(&member).await {
            Ok(reached) if reached >= newest => Ok(()),
            other => Err(format!("{other:?} of {newest}")),
        };
        poll_until(&format!("{name} to catch up"), CHECK_TIMEOUT, caught_up).await?;
    }
    Ok(newest)
}

/// Starts reading through the remote group's Service from a network namespace.
pub async fn reader(db: &Database<'_>, namespace: &str) -> Result<Reader> {
    let service = db.target_of(&format!("{GROUP}-ro")).await?;
    Reader::start(namespace, service, wait_for_members(db).await?).await
}

/// The UID of every pod and PVC, by kind and name.
pub async fn identities(db: &Database<'_>) -> Result<BTreeMap<String, Option<String>>> {
    let api = &db.cluster.api;
    let all = ListParams::default();
    let pods = api.objects::<Pod>(&db.namespace).list(&all).await?;
    let pvcs = api.objects::<PersistentVolumeClaim>(&db.namespace);
    let pvcs = pvcs.list(&all).await?;
    let pods = pods.iter().map(|pod| ("pod", &pod.metadata));
    let pvcs = pvcs.iter().map(|pvc| ("pvc", &pvc.metadata));
    let kept = pods
        .chain(pvcs)
        .filter(|(_, metadata)| metadata.deletion_timestamp.is_none());
    let name = |metadata: &kube::api::ObjectMeta| metadata.name.clone().unwrap_or_default();
    Ok(kept
        .map(|(kind, metadata)| (format!("{kind}/{}", name(metadata)), metadata.uid.clone()))
        .collect())
}
