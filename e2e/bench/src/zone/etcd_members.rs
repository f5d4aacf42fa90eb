//! The rival: three members of etcd, alone on the hosts. It loses the zone of its leader.

use anyhow::Result;

use super::results::{Client, Results, Run};
use super::{CLIENT, Case, HOSTED, Options};
use crate::control_plane::{Hosted, with_control_plane};
use crate::members::Members;
use crate::stores::with_members;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::{HOSTS, Layout};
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
    let mut runs = async |members: &mut Members, mut hosted: Option<&mut Hosted<'_>>| {
        for _ in 0..options.runs {
            results.add(
                Box::pin(lose_zone(members, hosted.as_deref_mut())).await?,
                progress,
            )?;
        }
        Ok(())
    };
    if !options.api_server {
        return runs(
            &mut Members::start(Layout::new(number), progress).await?,
            None,
        )
        .await;
    }
    // The hosted control plane takes its programs and certificates from a local Kubernetes.
    let cluster = &Cluster::attach_or_up(number, progress).await?;
    let with_api_server = async |members: &mut Members| {
        let application = members.application()?;
        let work = async |hosted: &mut Hosted<'_>| runs(members, Some(hosted)).await;
        with_control_plane(cluster, application, HOSTED, progress, work).await
    };
    with_members(cluster, progress, with_api_server).await
}

async fn lose_zone(members: &mut Members, mut hosted: Option<&mut Hosted<'_>>) -> Result<Run> {
    members.leader().await?;
    let (application, endpoints) = members.application()?;
    let mut client = DefaultClient::start_as(application, &endpoints, CLIENT).await?;
    client.wait_for_acks(WRITES_AROUND).await?;
    let leader = members.leader().await?;
    if let Some(hosted) = &mut hosted {
        hosted.begin().await?;
    }
    let fault_us = now_us();
    members.power_off(leader).await?;
    // The client keeps sending every third request to a silent member, so do not wait for many.
    client.wait_for_acks(1).await?;
    client.stop().await?;
    let api_server = super::outcome_of_silence(hosted).await?;
    let successor = members.heal().await?;
    Ok(Run {
        case: Case::Etcd,
        zone: HOSTS[leader].to_string(),
        client: Client::finish(client, &members.target(successor), fault_us).await?,
        api_server,
        platform: None,
    })
}
