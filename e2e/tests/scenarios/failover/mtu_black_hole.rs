//! One host drops packets above 1,300 bytes without ICMP, while a client elsewhere writes 4 KB. Its
//! node loses its role within 20 s, the status names the cause, and the writes succeed again.

use std::time::{Duration, Instant};

use kube::ResourceExt;
use kube::api::DeleteParams;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::Direction::{Incoming, Outgoing};
use standby_e2e::faults::{BlackHole, Direction, host_of};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::{RecordClient, Records};
use standby_zeo_load::record;

use crate::runner::TestEnv;
use crate::support::slow_nodes::wait_for_message;

const RECORD_BYTES: usize = 4_096;
/// Far above the numbers of the other records.
const IN_DOUBT_RECORD: u64 = 1 << 32;
const DEMOTION_MAX: Duration = Duration::from_secs(20);

pub async fn run(env: &TestEnv) -> Result<()> {
    let cases: [(_, _, &[Direction]); 4] = [
        ("primary-both", true, &[Incoming, Outgoing]),
        ("primary-in", true, &[Incoming]),
        ("primary-out", true, &[Outgoing]),
        ("standby-both", false, &[Incoming, Outgoing]),
    ];
    for (name, is_primary, directions) in cases {
        // Each case has its own cluster, because a role moves at most once a minute.
        let db = env.database(name).await?;
        let fault = BlackHole {
            directions,
            spares_api_server: directions.len() == 1,
        };
        Box::pin(expect_demotion(&db, is_primary, fault)).await?;
        db.resource().delete(name, &DeleteParams::default()).await?;
    }
    Ok(())
}

async fn expect_demotion(db: &Database<'_>, is_primary: bool, fault: BlackHole) -> Result<()> {
    let target = db.target().await?;
    let mut records = Records::new(RECORD_BYTES);
    records.write(&target, 10).await?;
    // A new connection may hang in its TLS handshake. This one gets a large write to a primary that
    // drops only outgoing packets, where it blocks the replication.
    let mut connected = RecordClient::writer(&target).await?;
    connected.position().await?;
    let before = db.status().await?;
    let pod = if is_primary {
        db.primary().await?
    } else {
        db.standby().await?
    };
    let name = pod.name_any();
    let guards = fault
        .inject(db.cluster, host_of(db.cluster, &pod)?.name)
        .await?;
    let started = Instant::now();
    let demotion = async {
        db.wait_for_demotion(std::slice::from_ref(&name)).await?;
        Ok(started.elapsed())
    };
    let data = record(std::iter::empty(), RECORD_BYTES);
    let (_, took) = tokio::join!(
        Box::pin(connected.put(IN_DOUBT_RECORD, &data)),
        records.write_during(&target, demotion)
    );
    let took = took?;
    eprintln!("       {name} lost its role after {} ms", took.as_millis());
    ensure(took <= DEMOTION_MAX, || {
        format!("{name} kept its role for {took:?}")
    })?;

    records.write(&target, 10).await?;
    wait_for_message(db, "SlowNodes", &format!("{name} has an MTU black hole")).await?;
    let after = db.status().await?;
    for change in &after.failovers {
        eprintln!("       {}: {}", change.fault, change.reason);
    }
    ensure(after.failovers.len() == usize::from(is_primary), || {
        format!("{:?} was primary, and then: {after:?}", before.primary)
    })?;

    drop(guards);
    for (node, target) in db.targets_of_pods().await? {
        records.expect_copy(&node, &target).await?;
    }
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}
