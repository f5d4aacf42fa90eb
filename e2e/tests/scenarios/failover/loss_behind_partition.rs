//! The primary and the standby acknowledge writes while they are partitioned from the operators and
//! the replica. Then the primary's volume is lost. The status must not put a number on what a forced
//! promotion would lose, and nothing is lost once the standby is reachable again.

use standby_api::reasons::ConditionReason;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;
use standby_e2e::operator::operator_pods;

use crate::runner::TestEnv;
use crate::support::forced_promotion::DATA_LOSS_OPTION_TIMEOUT;

const WRITES: usize = 30;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = env.database("db").await?;
    let target = db.target().await?;
    let mut records = Records::new(200);
    records.write(&target, WRITES).await?;
    let primary = db.primary().await?;
    let standby = db.standby().await?;
    let pvc = db.pvc(&primary).await?;
    let mut others = operator_pods(cluster).await?;
    others.push(db.replica().await?);

    let primary_partition = faults::isolate(cluster, &primary, &others).await?;
    let standby_partition = faults::isolate(cluster, &standby, &others).await?;
    db.wait_for_condition("Available", ConditionReason::PrimaryStateUnknown)
        .await?;
    records.write(&target, WRITES).await?;
    let stopped = faults::stop_container(cluster, &primary, NODE_CONTAINER)?;
    faults::remove_files(cluster, &primary, &pvc).await?;
    faults::kill_container(cluster, &primary, NODE_CONTAINER)?;
    drop((stopped, primary_partition));

    let cost = db.wait_for_status("a forced promotion", DATA_LOSS_OPTION_TIMEOUT, |now| {
        let offer = now
            .options
            .iter()
            .find(|one| one.action == "acceptDataLoss");
        offer
            .map(|offer| offer.cost.clone())
            .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
    });
    let cost = cost.await?;
    eprintln!("       {cost}");
    ensure(cost.starts_with("LOSES an unknown number of "), || {
        format!("the replica lacks {WRITES} writes, and the offer says: {cost}")
    })?;

    drop(standby_partition);
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    for (name, node) in db.targets_of_pods().await? {
        records.expect_copy(&name, &node).await?;
    }
    Ok(())
}
