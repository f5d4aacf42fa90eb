//! Measures replication lag: the time from a put's acknowledgment until a watch on a member sees it.
//!
//! Replication lag runs from a put's acknowledgement until a watch on the slowest member sees it, with
//! a probe every 10 ms. It is measured at 1,000 puts per second, and under the full load, where it
//! includes waiting for CPU. Longer batches on the feed add lag but no throughput.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{ResponseHeader, WatchOptions};
use futures::future::try_join_all;
use tokio::sync::watch as signal;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use standby_e2e::error::{Error, Result};
use standby_e2e::limits::CHECK_TIMEOUT;
use standby_e2e::load::records::position;
use standby_workload::Target;

const KEY: &str = "lag-probe";
/// The value of the last probe.
const LAST: &[u8] = b"last";
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// When each revision was acknowledged or seen.
type Times = BTreeMap<i64, Instant>;

/// Writes probes while `load` runs. Returns its result, and for each probe the lag of the slowest
/// member in milliseconds. The members have caught up when this returns.
pub async fn during<T>(
    primary: &Target,
    members: &[Target],
    load: impl Future<Output = Result<T>>,
) -> Result<(T, Vec<f64>)> {
    let first = i64::try_from(position(primary).await?).unwrap_or(i64::MAX) + 1;
    let (finish, finished) = signal::channel(false);
    let load = async {
        let result = load.await;
        finish.send_replace(true);
        result
    };
    let watches = try_join_all(members.iter().map(|member| watch(member, first)));
    let (result, acknowledged, seen) = tokio::try_join!(
        Box::pin(load),
        Box::pin(probe(primary, finished)),
        Box::pin(watches)
    )?;
    let mut lags = Vec::new();
    for (revision, at) in acknowledged {
        let times: Option<Vec<&Instant>> = seen
            .iter()
            .map(|arrivals| arrivals.get(&revision))
            .collect();
        let missed = || Error::Unexpected(format!("a member never showed revision {revision}"));
        let slowest = times.ok_or_else(missed)?.into_iter().max();
        lags.extend(slowest.map(|seen| seen.duration_since(at).as_secs_f64() * 1000.0));
    }
    Ok((result, lags))
}

async fn probe(primary: &Target, finished: signal::Receiver<bool>) -> Result<Times> {
    let mut client = primary.long_timeout_client().await?;
    let mut tick = interval(PROBE_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut times = Times::new();
    loop {
        tick.tick().await;
        let is_last = *finished.borrow();
        let put = client.put(KEY, if is_last { LAST } else { b"" }, None);
        let response = in_time("a probe's acknowledgment", put).await??;
        let revision = response.header().map_or(0, ResponseHeader::revision);
        times.insert(revision, Instant::now());
        if is_last {
            return Ok(times);
        }
    }
}

async fn watch(member: &Target, first: i64) -> Result<Times> {
    let mut client = member.long_timeout_client().await?;
    let from = WatchOptions::new().with_start_revision(first);
    let mut stream = client.watch(KEY, Some(from)).await?;
    let mut times = Times::new();
    while let Some(response) = in_time("a probe to reach a member", stream.message()).await?? {
        for pair in response.events().iter().filter_map(|event| event.kv()) {
            times.insert(pair.mod_revision(), Instant::now());
            if pair.value() == LAST {
                return Ok(times);
            }
        }
    }
    Err(Error::Unexpected("a member closed the watch".to_owned()))
}

async fn in_time<T>(what: &str, call: impl Future<Output = T>) -> Result<T> {
    let result = timeout(CHECK_TIMEOUT, Box::pin(call)).await;
    result.map_err(|_| Error::Timeout {
        what: what.to_owned(),
        waited: CHECK_TIMEOUT,
        last: String::new(),
    })
}
