//! A scraper leaks idle connections to every probe port, and replaces those that are closed. The kubelets
//! restart no node, relay or operator.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::kubernetes::{is_ready, pod_address};
use standby_e2e::operator::{operator_pods, scale_operator};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::runner::{OPERATORS, TestEnv};
use crate::support::tenants::expect_no_restarts;

const CONNECTIONS_PER_PORT: usize = 600;
/// Six failed liveness probes, five seconds apart, restart a container.
const DURATION_US: i64 = 45_000_000;
const RECONNECT_AFTER: Duration = Duration::from_secs(1);

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    // Earlier tests may have restarted the operators' containers.
    scale_operator(cluster, 0).await?;
    scale_operator(cluster, OPERATORS).await?;
    let mut fixture = env
        .fixture_with(&format!("{}  relay: {{}}\n", manifest("db")))
        .await?;
    fixture.db.wait_for_relays().await?;
    let own_pods = async || {
        let pods = cluster.api.objects::<Pod>(&env.namespace);
        Result::Ok(pods.list(&ListParams::default()).await?.items)
    };
    let mut scraper = JoinSet::new();
    for (pods, port) in [
        (own_pods().await?, 2382),
        (operator_pods(cluster).await?, 8080),
    ] {
        for pod in &pods {
            let address = format!("{}:{port}", pod_address(pod)?);
            // A policy that drops the connections would make this test pass.
            TcpStream::connect(&address).await?;
            for _ in 0..CONNECTIONS_PER_PORT {
                scraper.spawn(stay_idle(address.clone()));
            }
        }
    }
    fixture.mark_fault();
    fixture
        .expect_steady_writes("idle connections", DURATION_US, 5_000.0)
        .await?;
    let pods = [own_pods().await?, operator_pods(cluster).await?].concat();
    drop(scraper);
    expect_no_restarts(&pods)?;
    ensure(pods.iter().all(is_ready), || {
        "a pod is not ready".to_owned()
    })?;
    fixture.finish().await.map(drop)
}

async fn stay_idle(address: String) {
    loop {
        if let Ok(mut connection) = TcpStream::connect(&address).await {
            // Any result means that the server has closed the connection.
            let _ = connection.read_u8().await;
        }
        tokio::time::sleep(RECONNECT_AFTER).await;
    }
}
