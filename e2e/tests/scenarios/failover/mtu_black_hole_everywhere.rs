//! Every host drops packets above 1,300 bytes without ICMP. That is reported, no role moves, and small
//! writes go on. The report ends once path MTU discovery works.

use std::time::{Duration, Instant};

use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{BlackHole, Direction, announce_path_mtu};
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::load::records::{RecordClient, Records};
use standby_zeo_load::record;

use crate::runner::TestEnv;
use crate::support::slow_nodes::{expect_same_view, wait_for_message};

/// Longer than a single host's node keeps its role.
const DURATION: Duration = Duration::from_secs(25);
/// Far above the numbers of the large records.
const FIRST_SMALL_RECORD: u64 = 1 << 32;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let target = db.target().await?;
    let mut large = Records::new(4_096);
    large.write(&target, 1).await?;
    // It connects first, because a TLS handshake may not pass.
    let mut small = RecordClient::writer(&target).await?;
    small.position().await?;
    let before = db.status().await?;

    let fault = BlackHole {
        directions: &[Direction::Incoming, Direction::Outgoing],
        spares_api_server: true,
    };
    let mut guards = Vec::new();
    for host in HOSTS {
        guards.extend(fault.inject(&env.cluster, host).await?);
    }
    let started = Instant::now();
    let mut number = FIRST_SMALL_RECORD;
    while started.elapsed() < DURATION {
        ensure(large.try_write(&target).await.is_err(), || {
            "a large write has passed the black hole".to_owned()
        })?;
        number += 1;
        small.put(number, &record(std::iter::empty(), 10)).await?;
    }
    wait_for_message(&db, "SlowNodes", "either end may be at fault").await?;
    expect_same_view(&db, &before).await?;

    guards.extend(announce_path_mtu(&env.cluster).await?);
    db.wait_for_status("the report to end", FAILOVER_TIMEOUT, |status| {
        let mut conditions = status.conditions.iter();
        match conditions.find(|condition| condition.type_ == "SlowNodes") {
            Some(condition) => Err(condition.message.clone()),
            None => Ok(()),
        }
    })
    .await?;
    drop(guards);
    large.write(&target, 1).await?;
    expect_same_view(&db, &before).await
}
