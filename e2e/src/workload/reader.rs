//! A client for read replicas. It reconnects for every read, so that it follows changes to a
//! Service's endpoints.

use std::time::{Duration, Instant};

use etcd_client::{GetOptions, ResponseHeader};

use super::client::Target;
use crate::error::{Result, ensure};
use crate::limits::POLL_INTERVAL;

/// The revision that one serializable read returns.
pub async fn revision(target: &Target) -> Result<i64> {
    let options = GetOptions::new().with_serializable();
    let answer = target
        .quick_client()
        .await?
        .get("any", Some(options))
        .await?;
    Ok(answer.header().map_or(0, ResponseHeader::revision))
}

/// Reads repeatedly while `action` runs. Fails if no read succeeds for longer than `gap_max`.
pub async fn read_during(
    target: &Target,
    gap_max: Duration,
    action: impl Future<Output = Result<()>>,
) -> Result<()> {
    let (mut answered, mut longest) = (Instant::now(), Duration::ZERO);
    let read = async {
        loop {
            if revision(target).await.is_ok() {
                longest = longest.max(answered.elapsed());
                answered = Instant::now();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = Box::pin(action) => result?,
        () = Box::pin(read) => {}
    }
    let longest = longest.max(answered.elapsed());
    eprintln!("       reads paused for {} ms", longest.as_millis());
    ensure(longest <= gap_max, || {
        format!("reads paused for {longest:?}, more than {gap_max:?}")
    })
}
