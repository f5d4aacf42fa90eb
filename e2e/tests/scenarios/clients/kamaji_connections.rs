//! The chart's preset `kamaji` holds the connections of 50 tenants on the member ports, each with a watch. All
//! watches resume after the loss of the primary's host.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::application::{Address, Application};
use standby_e2e::load::watchers::Watchers;
use standby_e2e::{faults, paths};

use crate::runner::TestEnv;
use crate::support::relays::{RELAY_CONTAINER, relay_on, restarts};
use crate::support::{backups, cert_manager};

/// Each tenant has two API servers, and an empty one holds 61 connections. Each takes six open files in one
/// of two relays, and some test machines allow only 20,000.
const CONNECTIONS: usize = 50 * 2 * 61;
/// An API server waits this long for its store.
const DEADLINE: Duration = Duration::from_mins(1);
/// The hosts are too small for the default request of CPU.
const VALUES: &str = "--set=preset=kamaji,kamaji.createDataStore=false,spec.relay.memberPorts=true,spec.storage.size=1Gi,\
    spec.storage.deletionPolicy=Delete,spec.resources.requests.cpu=10m";

pub async fn run(env: &TestEnv) -> Result<()> {
    cert_manager::install(env).await?;
    let chart = paths::cluster_chart();
    let install = [
        "install",
        "db",
        &chart.to_string_lossy(),
        "-n",
        &env.namespace,
        VALUES,
    ];
    env.cluster.api.helm(&install).await?;
    let db = backups::existing(env, "db");
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_relays().await?;

    let primary = db.primary().await?;
    let primary_host = faults::host_of(db.cluster, &primary)?;
    let mut hosts = HOSTS.map(|name| db.cluster.host(name)).to_vec();
    hosts.retain(|host| host.name != primary_host.name);
    let root = cert_manager::credentials(env, "db-kamaji-root").await?;
    let names = [("db-relay".to_owned(), db.service_address("relay").await?)];
    let endpoints = Address::MemberPorts.endpoints(&db).await?;
    let began = Instant::now();
    let mut groups = Vec::new();
    for host in &hosts {
        let application = Application::with_names(&root, &names)?.on_host(&host.node());
        groups.push(
            Watchers::start(application, &endpoints, CONNECTIONS / hosts.len(), DEADLINE).await?,
        );
    }
    eprintln!("       all watch after {:.1?}", began.elapsed());
    report_memory(env, &primary, NODE_CONTAINER)?;

    let fault = Instant::now();
    primary_host.power_off().await?;
    try_join_all(groups.iter_mut().map(Watchers::write)).await?;
    eprintln!(
        "       all have seen their write after {:.1?}",
        fault.elapsed()
    );

    let relay = relay_on(&db, hosts[0]).await?;
    for (pod, container) in [
        (db.primary().await?, NODE_CONTAINER),
        (relay, RELAY_CONTAINER),
    ] {
        report_memory(env, &pod, container)?;
        ensure(restarts(&pod) == 0, || {
            format!("{} restarted", pod.name_any())
        })?;
    }
    let failovers = db.status().await?.failovers;
    ensure(failovers.len() == 1, || {
        format!("one fault caused {failovers:?}")
    })
}

fn report_memory(env: &TestEnv, pod: &Pod, container: &str) -> Result<()> {
    let process = faults::container_processes(&env.cluster, pod, container)?[0];
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    eprintln!(
        "       {}: peak memory {}",
        pod.name_any(),
        peak.unwrap_or_default().trim()
    );
    Ok(())
}
