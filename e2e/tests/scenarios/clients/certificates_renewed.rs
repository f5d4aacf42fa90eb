//! Every node gets a new certificate and loads it without a restart. A subsequent failover connects
//! with the new certificates.

use k8s_openapi::api::core::v1::Secret;
use standby_e2e::command::{self, poll_until};
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::fixture::Fixture;
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::POD_REPLACED_TIMEOUT;
use standby_e2e::operator::scale_operator;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let mut fixture = env.fixture().await?;
    let api = &cluster.api;
    let namespace = env.namespace.as_str();
    let nodes: Vec<_> = fixture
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
        let check = async || {
            serves_current_certificate(&fixture, node)
                .await
                .map_err(|error| error.to_string())
        };
        poll_until(
            "the node to serve its new certificate",
            POD_REPLACED_TIMEOUT,
            check,
        )
        .await?;
    }
    fixture.wait_for_writes("certificates renewed").await?;
    fixture.expect_same_primary().await?;
    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_writes("primary killed").await?;
    fixture.finish().await.map(drop)
}

/// Checks that the node serves the certificate that is currently in its Secret.
async fn serves_current_certificate(fixture: &Fixture<'_>, node: &str) -> Result<()> {
    let db = &fixture.db;
    let secrets = db.cluster.api.objects::<Secret>(&db.namespace);
    let data = secrets
        .get(&format!("{node}-tls"))
        .await?
        .data
        .unwrap_or_default();
    let wanted = String::from_utf8_lossy(&data["tls.crt"].0);
    let pod = db.pod(node).await?;
    let address = pod_address(&pod)?;
    let port = db.interface.read_only_port();
    // The handshake fails for lack of a client certificate, but only after the node has sent its
    // own.
    let connect =
        format!("openssl s_client -showcerts -connect {address}:{port} </dev/null || true");
    let served = command::run("bash", &["-c", &connect]).await?;
    ensure(served.contains(wanted.trim()), || {
        format!("{node} serves a different certificate")
    })
}
