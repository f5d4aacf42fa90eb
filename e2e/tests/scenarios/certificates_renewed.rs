//! Every node gets a new certificate and loads it without a restart. A subsequent failover connects
//! with the new certificates.

use k8s_openapi::api::core::v1::Secret;
use standby_e2e::command::{self, until};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::POD_REPLACED_TIMEOUT;
use standby_e2e::product::{NODE_CONTAINER, scale_operator};
use standby_e2e::scene::Scene;

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let cluster = &stage.cluster;
    let mut scene = Scene::open(cluster, &stage.namespace).await?;
    let (api, namespace) = (&cluster.api, stage.namespace.as_str());
    let nodes: Vec<_> = scene
        .before
        .nodes
        .iter()
        .map(|node| node.name.clone())
        .collect();
    for node in &nodes {
        let secret = format!("secret/{node}-tls");
        api.kubectl(&["-n", namespace, "delete", &secret]).await?;
    }
    // A new leader reconciles Secrets immediately; the current one could take 15 minutes.
    scale_operator(cluster, 0).await?;
    scale_operator(cluster, 2).await?;
    for node in &nodes {
        let look = async || {
            shows_its_secret(&scene, node)
                .await
                .map_err(|error| error.to_string())
        };
        until("the node to serve its new certificate", POD_REPLACED_TIMEOUT, look).await?;
    }
    scene.writes_go("certificates renewed").await?;
    scene.same_primary().await?;
    scene.strike();
    faults::kill_container(cluster, &scene.primary, NODE_CONTAINER)?;
    scene.writes_go("primary killed").await?;
    scene.close().await.map(drop)
}

/// Checks that the node serves the certificate that is currently in its Secret.
async fn shows_its_secret(scene: &Scene<'_>, node: &str) -> Result<()> {
    let product = &scene.product;
    let secrets = product.cluster.api.objects::<Secret>(&product.namespace);
    let data = secrets
        .get(&format!("{node}-tls"))
        .await?
        .data
        .unwrap_or_default();
    let wanted = String::from_utf8_lossy(&data["tls.crt"].0);
    let pod = product.pod(node).await?;
    let address = faults::pod_address(&pod)?;
    // The handshake fails for lack of a client certificate, but only after the node has sent its
    // own.
    let ask = format!("openssl s_client -showcerts -connect {address}:2379 </dev/null || true");
    let shown = command::run("bash", &["-c", &ask]).await?;
    ensure(shown.contains(wanted.trim()), || {
        format!("{node} serves a different certificate")
    })
}
