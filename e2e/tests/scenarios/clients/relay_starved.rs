//! A neighbor uses all CPUs of a client's host, whose relay requests too little. The status and a metric
//! name the host. An etcd client bypasses its relay until the neighbor has gone, without a failed request.

use std::time::{Duration, Instant};

use standby_api::reasons::RelayReason;
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::interface::Interface;

use crate::runner::TestEnv;
use crate::support::relay_client::RelayClient;
use crate::support::relays::{Relayed, restarts, wait_for_message, wait_for_relay_metric};

pub const TIMEOUT: Duration = Duration::from_mins(6);

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = start(env).await?;
    let Relayed { db, host, client } = &relayed;
    let relay = relayed.relay().await?;
    let name = host.node();
    let began = Instant::now();
    let neighbor = faults::busy_neighbor(*host)?;
    db.wait_for_reason("RelayReady", RelayReason::Starved.as_str())
        .await?;
    wait_for_message(
        db,
        &[&format!("on {name} have a relay"), "raise its CPU request"],
    )
    .await?;
    eprintln!("       reported after {:.1?}", began.elapsed());
    if db.interface == Interface::Etcd {
        wait_for_relay_metric(db, &relay, "standby_relay_connections", |count| count == 0).await?;
        eprintln!("       bypassed after {:.1?}", began.elapsed());
    }
    db.wait_for_metric(&format!(
        "standby_operator_cluster_relay_missing{{cluster_name=\"db\",\
         cluster_namespace=\"{}\",host=\"{name}\"}}",
        env.namespace
    ))
    .await?;
    client.wait_for_writes().await?;

    neighbor.undo();
    let ended = Instant::now();
    db.wait_for_relays().await?;
    relayed.wait_until_relayed().await?;
    eprintln!("       back after {:.1?}", ended.elapsed());
    ensure(restarts(&relayed.relay().await?) == 0, || {
        "the relay was restarted".to_owned()
    })?;
    client.expect_failures(0)?;
    let Relayed { db, client, .. } = relayed;
    client.finish(&db).await
}

/// Like [`Relayed::start`], with a CPU request that does not suffice for one client.
async fn start(env: &TestEnv) -> Result<Relayed<'_>> {
    let relay = format!(
        "  relay: {{memberPorts: {}, resources: {{requests: {{cpu: 10m, memory: 8Mi}}}}}}\n",
        env.member_ports
    );
    let db = env.database_with(&(manifest("db") + &relay)).await?;
    db.wait_for_relays().await?;
    let host = faults::host_of(db.cluster, &db.replica().await?)?;
    let client = RelayClient::on_host(&db, host).await?;
    let relayed = Relayed { db, host, client };
    relayed.wait_until_relayed().await?;
    Ok(relayed)
}
