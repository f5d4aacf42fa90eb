//! The link to a group of three carries one copy of the data: when the group is created, while it
//! streams, and after the member that pulls from home is killed while no operator runs.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::json;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, TrafficMeter};
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::load::records::Records;
use standby_e2e::operator::{pin_operator_to, scale_operator};
use standby_workload::Target;

use crate::runner::TestEnv;
use crate::support::groups::{self, GROUP, HOME_HOST, MEMBER_PREFIX, MEMBERS, REMOTE_HOST};

const RECORD_BYTES: usize = 64 << 10;
/// The records of one step, 8 MiB.
const RECORDS: usize = 128;
/// The link's traffic in percent of the data. It includes headers, Kubernetes' own traffic, and
/// what was in flight to the killed member.
const ONE_COPY_PERCENT: Range<u64> = 100..150;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let (link, _delay) = groups::separate_zones(env, HOME_HOST).await?;
    let db = env.database_with(&groups::home_manifest()).await?;
    let primary = db.target().await?;
    let mut records = Records::new(RECORD_BYTES);

    records.write(&primary, RECORDS).await?;
    let meter = link.meter().await?;
    let added = json!({"replicaGroups": [groups::remote_group(MEMBERS)]});
    db.patch_spec(&added).await?;
    groups::wait_in_sync(&db, GROUP, MEMBERS).await?;
    let mut members = groups::members(&db).await?;
    expect_one_copy("group created", &records, &members, meter).await?;

    let meter = link.meter().await?;
    records.write(&primary, RECORDS).await?;
    expect_one_copy("streaming", &records, &members, meter).await?;

    let puller = wait_for_one_puller(&db).await?;
    scale_operator(cluster, 0).await?;
    // Otherwise the container would be back within a second.
    let kubelet = faults::stop_kubelet(cluster.host(REMOTE_HOST))?;
    let meter = link.meter().await?;
    let pod = db.pod(&puller).await?;
    records.write(&primary, RECORDS / 8).await?;
    faults::kill_container(cluster, &pod, NODE_CONTAINER)?;
    records.write(&primary, RECORDS - RECORDS / 8).await?;
    let killed = members.remove_entry(&puller);
    expect_one_copy(&format!("{puller} killed"), &records, &members, meter).await?;

    // Once it is back, only one member pulls again.
    drop(kubelet);
    pin_operator_to(cluster, HOME_HOST).await?;
    members.extend(killed);
    groups::wait_for_members(&db).await?;
    wait_for_one_puller(&db).await?;
    let meter = link.meter().await?;
    records.write(&primary, RECORDS).await?;
    expect_one_copy(&format!("{puller} restarted"), &records, &members, meter).await
}

/// Waits until the members have all records, and checks the traffic for the last [`RECORDS`].
async fn expect_one_copy(
    step: &str,
    records: &Records,
    members: &BTreeMap<String, Target>,
    meter: TrafficMeter,
) -> Result<()> {
    for (name, member) in members {
        records.expect_copy(name, member).await?;
    }
    let percent = 100 * meter.bytes().await? / (RECORDS * RECORD_BYTES) as u64;
    let summary = format!(
        "{step}: the link carried {percent} % of the data for {} members",
        members.len()
    );
    eprintln!("       {summary}");
    ensure(ONE_COPY_PERCENT.contains(&percent), || summary)
}

/// Waits until exactly one member has its source at home, and returns its name.
async fn wait_for_one_puller(db: &Database<'_>) -> Result<String> {
    db.wait_for_status("one member to pull from home", FAILOVER_TIMEOUT, |now| {
        let nodes = &groups::status_of(now, GROUP)?.nodes;
        let fed_locally = |source: &str| source.starts_with(MEMBER_PREFIX);
        let others = nodes
            .iter()
            .filter(|node| !node.source.as_deref().is_some_and(fed_locally));
        match others.collect::<Vec<_>>()[..] {
            [one] if one.source.is_some() => Ok(one.name.clone()),
            _ => Err(format!("{nodes:?}")),
        }
    })
    .await
}
