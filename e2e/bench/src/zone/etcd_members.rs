//! The rival: three members of etcd, alone on the hosts. It loses the zone of its leader.

use super::results::{Client, Results, Run};
use super::{CLIENT, Case, Options};
use crate::members::Members;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::{HOSTS, Layout};
use standby_e2e::error::Result;
use standby_e2e::failover::WRITES_AROUND;
use standby_e2e::load::default_client::DefaultClient;
use standby_e2e::progress::Progress;
use standby_workload::{Load, now_us};

pub(super) async fn measure(
    options: &Options,
    number: u8,
    results: &mut Results,
    progress: &Progress,
) -> Result<()> {
    Cluster::down(number).await?;
    let mut members = Members::start(Layout::new(number), progress).await?;
    for _ in 0..options.runs {
        results.add(lose_zone(&mut members).await?, progress)?;
    }
    Ok(())
}

async fn lose_zone(members: &mut Members) -> Result<Run> {
    members.leader().await?;
    let (application, endpoints) = members.application()?;
    let mut client = DefaultClient::start_as(application, &endpoints, CLIENT).await?;
    client.wait_for_acks(WRITES_AROUND).await?;
    let leader = members.leader().await?;
    let fault_us = now_us();
    members.power_off(leader).await?;
    // The client keeps sending every third request to a silent member, so do not wait for many.
    client.wait_for_acks(1).await?;
    client.stop().await?;
    let successor = members.heal().await?;
    Ok(Run {
        case: Case::Etcd,
        zone: HOSTS[leader].to_string(),
        client: Client::finish(client, &members.target(successor), fault_us).await?,
        platform: None,
    })
}
