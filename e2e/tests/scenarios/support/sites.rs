//! What the tests of replica clusters share. They use only manifests and the plugin, as the manual
//! does.

use k8s_openapi::api::core::v1::Service;
use standby_api::reasons::SiteReason;
use standby_api::site::{CONDITION_REPLICATING, SiteRole, SiteStatus, feed_service_name};
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Error, Result};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::plugin::Plugin;

/// The name under which the home lists the other site.
pub const REMOTE_SITE: &str = "remote";
/// The name under which the other site lists the home, by the plugin's default.
pub const HOME_SITE: &str = "home";

/// A manifest with two nodes and a feed for the other site.
pub fn home_manifest() -> String {
    let sites = format!("[{{name: {REMOTE_SITE}}}]");
    let feed = format!("  feed: {{serviceType: NodePort, sites: {sites}}}\n");
    manifest("db").replace("instances: 3", "instances: 2") + &feed
}

/// Runs a verb of the plugin on a cluster.
pub async fn plugin(db: &Database<'_>, verb: &str, flags: &[&str]) -> Result<String> {
    let arguments = [&[verb, &db.name, "-n", &db.namespace], flags].concat();
    Plugin::of(db.cluster)?.text(&arguments).await
}

/// What `site-manifest` prints for `site`, with the feed's node port on every host as endpoints.
pub async fn site_manifest(db: &Database<'_>, site: &str, flags: &[&str]) -> Result<String> {
    let service = feed_service_name(&db.name);
    let node_port = |service: &Service| {
        let mut ports = service
            .spec
            .iter()
            .flat_map(|spec| spec.ports.iter().flatten());
        let port = ports.find_map(|port| port.node_port);
        port.ok_or_else(|| "no node port".to_owned())
    };
    let key = (&*db.namespace, &*service);
    let api = &db.cluster.api;
    let port = api.wait_for("the feed", key, FAILOVER_TIMEOUT, node_port);
    let port = port.await?;
    let layout = db.cluster.layout;
    let endpoints = HOSTS.map(|host| format!("--endpoint={}:{port}", layout.host_address(host)));
    let endpoints = endpoints.each_ref().map(String::as_str);
    plugin(
        db,
        "site-manifest",
        &[&[site], &endpoints[..], flags].concat(),
    )
    .await
}

/// Runs `kubectl apply` on `text` in a cluster's namespace.
pub async fn apply(db: &Database<'_>, text: &str) -> Result<()> {
    let file = db.cluster.layout.directory().join("site.yaml");
    std::fs::write(&file, text).map_err(Error::file("write", &file))?;
    let file = file.to_string_lossy();
    let arguments = ["-n", &db.namespace, "apply", "-f", &file];
    db.cluster.api.kubectl(&arguments).await.map(drop)
}

/// Waits until `status.site` satisfies `wanted`.
pub async fn wait_for_site(
    db: &Database<'_>,
    what: &str,
    wanted: impl Fn(&SiteStatus) -> bool,
) -> Result<SiteStatus> {
    db.wait_for_status(what, CLUSTER_READY_TIMEOUT, |now| {
        let site = now.site.clone().filter(&wanted);
        site.ok_or_else(|| format!("{:?}: {:?}; {:?}", now.phase, now.why, now.site))
    })
    .await
}

/// Waits until a cluster is a Ready replica that receives the home's writes.
pub async fn wait_until_streaming(db: &Database<'_>) -> Result<()> {
    wait_for_site(db, "the replica role", |site| {
        site.role == SiteRole::Replica
    })
    .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    wait_for_replication(db, SiteReason::Streaming).await
}

/// Waits until the condition `Replicating` has `reason`.
pub async fn wait_for_replication(db: &Database<'_>, reason: SiteReason) -> Result<()> {
    db.wait_for_reason(CONDITION_REPLICATING, reason.as_str())
        .await
}
