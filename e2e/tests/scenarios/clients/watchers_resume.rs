//! 200 slow watchers resume from an old revision through `NAME-ha`, on nodes with a memory limit. No
//! node restarts, no role moves, and a watcher that reads on gets every event.

use std::time::Duration;

use etcd_client::{WatchOptions, WatchStream};
use futures::future::try_join_all;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;
use crate::storage::memory_limit::expect_restarts;

const WATCHERS: usize = 200;
/// 12 MB in all.
const PUTS: i64 = 1_500;
const VALUE_BYTES: usize = 8_000;
const KEY: &str = "config";

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("db") + "  resources:\n    limits:\n      memory: 512Mi\n";
    let db = env.database_with(&text).await?;
    let target = db.target_of("ha").await?;
    let epoch = db.status().await?.epoch;
    let mut records = Records::new(16);
    records.write(&target, 1).await?;
    let mut client = target.long_timeout_client().await?;
    for _ in 0..PUTS {
        client.put(KEY, vec![7; VALUE_BYTES], None).await?;
    }
    let mut clients = Vec::new();
    for _ in 0..WATCHERS {
        clients.push(target.long_timeout_client().await?);
    }
    let from_start = || Some(WatchOptions::new().with_start_revision(1));
    let streams = clients
        .iter_mut()
        .map(|client| client.watch(KEY, from_start()));
    let mut watchers: Vec<_> = (try_join_all(streams).await?.into_iter())
        .map(|stream| (stream, 0))
        .collect();
    for _ in 0..5 {
        try_join_all(watchers.iter_mut().map(read)).await?;
        records.write(&target, 1).await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    while watchers[0].1 < PUTS {
        read(&mut watchers[0]).await?;
    }
    expect_restarts(&db, 0).await?;
    let now = db.status().await?.epoch;
    ensure(now == epoch, || {
        format!("the epoch {epoch:?} became {now:?}")
    })
}

/// Reads one response, whose events must continue from `version`.
async fn read((stream, version): &mut (WatchStream, i64)) -> Result<()> {
    let response = stream
        .message()
        .await?
        .filter(|response| !response.canceled());
    let response = response.ok_or_else(|| Error::Unexpected("a watch ended".to_owned()))?;
    for kv in response.events().iter().filter_map(etcd_client::Event::kv) {
        *version += 1;
        ensure(kv.version() == *version, || {
            format!("got the version {} instead of {version}", kv.version())
        })?;
    }
    Ok(())
}
