//! The cases of Standby, on the local Kubernetes. All etcd clients of a fault observe the same
//! injection of it. Those with default settings restart for each, on a host that survives it.

use futures::future::try_join_all;
use tokio::time::sleep;

use super::Setup;
use super::cases::{Client, FAULTS, FailoverCase};
use super::results::{Requests, Results};
use crate::stores::{RECOMMENDED_MILLICORES, with_resources};
use standby_e2e::cluster::Cluster;
use standby_e2e::database::{self, Database};
use standby_e2e::error::Result;
use standby_e2e::failover::{self, Fault, WRITES_AROUND};
use standby_e2e::interface::Interface;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, OPERATOR_WARM_UP};
use standby_e2e::load::application::Address;
use standby_e2e::load::default_client::DefaultClient;
use standby_e2e::load::zeo::Counter;
use standby_e2e::{faults, operator};
use standby_workload::{Load, Plan, Workload};

const OPERATORS: u8 = 2;

/// Measures the selected cases of Standby.
pub(super) async fn measure(setup: &Setup<'_>, results: &mut Results) -> Result<()> {
    let etcd = setup.selected(|client| matches!(client, Client::Tuned | Client::Default(_)));
    let zeo = setup.selected(|client| client == Client::Zeo);
    if etcd.is_empty() && zeo.is_empty() {
        return Ok(());
    }
    let profile = crate::profile(setup.options.fast);
    let cluster = Cluster::attach_or_up(setup.number, &setup.progress).await?;
    operator::install(&cluster, OPERATORS, profile, &setup.progress).await?;
    let namespace = cluster.api.namespace("bench-failover").await?;
    if !etcd.is_empty() {
        let mut manifest = database::unthrottled_manifest("db");
        if etcd
            .iter()
            .any(|case| case.client == Client::Default(Address::Relay))
        {
            manifest += database::RELAY;
        }
        let manifest = with_resources(&manifest, RECOMMENDED_MILLICORES);
        let db = Database::apply(&cluster, &namespace.name, &manifest).await?;
        Box::pin(measure_etcd(setup, &db, &etcd, results)).await?;
        // Its pods terminate while those of the next cluster start.
        let delete = [
            "-n",
            &db.namespace,
            "delete",
            "sbc",
            &db.name,
            "--wait=false",
        ];
        cluster.api.kubectl(&delete).await?;
    }
    if !zeo.is_empty() {
        let manifest = Interface::Zeo.select_in(&database::unthrottled_manifest("zeo"))
            + database::RELAY
            + database::PLAINTEXT;
        let manifest = with_resources(&manifest, RECOMMENDED_MILLICORES);
        let db = Database::apply(&cluster, &namespace.name, &manifest).await?;
        for case in zeo {
            let run = async || Box::pin(fail_zeo(&db, case, results)).await;
            setup.repeat(case.name, run).await?;
        }
    }
    namespace.remove().await
}

async fn measure_etcd(
    setup: &Setup<'_>,
    db: &Database<'_>,
    cases: &[&FailoverCase],
    results: &mut Results,
) -> Result<()> {
    let mut tuned = None;
    if cases.iter().any(|case| case.client == Client::Tuned) {
        tuned = Some(Workload::start(Plan::new(db.target().await?, "bench")).await?);
    }
    for fault in FAULTS {
        let of_fault = cases.iter().copied().filter(|case| case.fault == fault);
        let of_fault: Vec<_> = of_fault.collect();
        if !of_fault.is_empty() {
            let run =
                async || Box::pin(fail_etcd(setup, db, &of_fault, tuned.as_ref(), results)).await;
            setup.repeat(fault.name(), run).await?;
        }
    }
    if let Some(workload) = tuned {
        results.verdict = Some(workload.finish().await?.1);
    }
    Ok(())
}

/// Arranges the cluster for `fault`, and returns the Node name of a host that it spares.
async fn prepare(db: &Database<'_>, fault: Fault) -> Result<String> {
    operator::wait_for_operators(db.cluster, OPERATORS).await?;
    failover::arrange(db, fault).await?;
    if fault == Fault::LeaderAndPrimaryGone {
        sleep(OPERATOR_WARM_UP).await;
    }
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    Ok(faults::host_of(db.cluster, &db.standby().await?)?.node())
}

/// Injects the fault that all of `cases` share.
async fn fail_etcd(
    setup: &Setup<'_>,
    db: &Database<'_>,
    cases: &[&FailoverCase],
    tuned: Option<&Workload>,
    results: &mut Results,
) -> Result<()> {
    let fault = cases[0].fault;
    let host = prepare(db, fault).await?;
    let mut names = Vec::new();
    let mut clients = Vec::new();
    for case in cases {
        if let Client::Default(address) = case.client {
            names.push(case.name);
            clients.push(DefaultClient::start(db, address, &host, setup.settings()).await?);
        }
    }
    let tuned = tuned.filter(|_| cases.iter().any(|case| case.client == Client::Tuned));
    let first: &dyn Load = match tuned {
        Some(workload) => workload,
        None => &clients[0],
    };
    try_join_all(
        clients
            .iter()
            .map(|client| client.wait_for_acks(WRITES_AROUND)),
    )
    .await?;
    let (measurement, _) = failover::measure(db, first, fault).await?;
    try_join_all(clients.iter().map(|client| client.wait_for_acks(1))).await?;
    try_join_all(clients.iter_mut().map(DefaultClient::stop)).await?;
    if tuned.is_some() {
        results.add(measurement.clone(), None);
    }

    failover::heal(db, &measurement).await?;
    let target = db.target().await?;
    for (name, client) in names.into_iter().zip(clients) {
        let seen = measurement.seen_by(name, &client)?;
        let failed = client.failures(measurement.fault_us).len();
        let verdict = client.finish(&target).await?;
        results.add(seen, Some(Requests::new(failed, &verdict)));
    }
    Ok(())
}

async fn fail_zeo(db: &Database<'_>, case: &FailoverCase, results: &mut Results) -> Result<()> {
    let host = prepare(db, case.fault).await?;
    db.wait_for_relays().await?;
    let writer = Counter::start(db, "relay", &host).await?;
    let (measurement, _) = failover::measure(db, &writer, case.fault).await?;
    let requests = Requests {
        failed: writer.failures(measurement.fault_us),
        acknowledged_writes: writer.acknowledged(),
        lost_writes: writer.lost(),
    };
    results.add(measurement.seen_by(case.name, &writer)?, Some(requests));
    drop(writer);
    failover::heal(db, &measurement).await
}
