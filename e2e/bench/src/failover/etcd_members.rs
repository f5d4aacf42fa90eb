//! The cases of etcd, with three members.

use std::collections::BTreeMap;

use super::Setup;
use super::cases::{Client, FailoverCase};
use super::results::{Requests, Results};
use crate::members::Members;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::Layout;
use standby_e2e::error::Result;
use standby_e2e::failover::{Fault, Measurement, WRITES_AROUND};
use standby_e2e::load::default_client::DefaultClient;
use standby_workload::{Load, now_us};

/// Measures the selected cases of etcd, and removes its network.
pub(super) async fn measure(setup: &Setup<'_>, results: &mut Results) -> Result<()> {
    let cases = setup.selected(|client| client == Client::EtcdMembers);
    if cases.is_empty() {
        return Ok(());
    }
    let layout = Layout::new(setup.number).second();
    Cluster::down(layout.number()).await?;
    let outcome = Box::pin(async {
        let mut members = Members::start(layout, &setup.progress).await?;
        for case in cases {
            let run = async || fail_leader(&mut members, setup, case, results).await;
            setup.repeat(case.name, run).await?;
        }
        Ok(())
    })
    .await;
    Cluster::down(layout.number()).await?;
    outcome
}

async fn fail_leader(
    members: &mut Members,
    setup: &Setup<'_>,
    case: &FailoverCase,
    results: &mut Results,
) -> Result<()> {
    members.leader().await?;
    let (application, endpoints) = members.application()?;
    let mut client = DefaultClient::start_as(application, &endpoints, setup.settings()).await?;
    client.wait_for_acks(WRITES_AROUND).await?;
    let leader = members.leader().await?;
    let fault_us = now_us();
    if case.fault == Fault::PrimaryHostGone {
        members.power_off(leader).await?;
    } else {
        members.processes[leader].kill().await?;
    }
    // The client keeps sending every third request to a silent member, so do not wait for many.
    client.wait_for_acks(1).await?;
    client.stop().await?;

    let successor = members.heal().await?;
    let measurement = Measurement {
        fault: case.name,
        fault_us,
        gap_ms: 0.0,
        gap_began_ms: 0,
        steps: BTreeMap::new(),
        from: members.name(leader),
        to: members.name(successor),
    };
    let measurement = measurement.seen_by(case.name, &client)?;
    let failed = client.failures(fault_us).len();
    let verdict = client.finish(&members.target(successor)).await?;
    results.add(measurement, Some(Requests::new(failed, &verdict)));
    Ok(())
}
