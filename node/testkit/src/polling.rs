//! Waits for a condition by checking it repeatedly.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::time::{sleep, timeout};

/// How long to wait for a condition, and how often to check it.
#[derive(Clone, Copy, Debug)]
pub struct Polling {
    timeout: Duration,
    interval: Duration,
}

impl Polling {
    /// Pauses for `interval_ms` between two checks, and starts no more of them after `timeout`.
    #[must_use]
    pub const fn new(timeout: Duration, interval_ms: u64) -> Self {
        Self {
            timeout,
            interval: Duration::from_millis(interval_ms),
        }
    }

    /// Calls `check` until it finds something or fails. Each call may take the whole timeout, so a
    /// slow call is not cut short, and one that hangs does not hang the test.
    pub async fn find<T>(
        self,
        what: &str,
        mut check: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let timed_out = || format!("timed out after {:?} waiting for {what}", self.timeout);
        let started = Instant::now();
        loop {
            // The box keeps nested futures from overflowing the stack of a debug build.
            let checked = timeout(self.timeout, Box::pin(check())).await;
            if let Some(found) = checked.with_context(timed_out)?? {
                return Ok(found);
            }
            ensure!(started.elapsed() < self.timeout, timed_out());
            sleep(self.interval).await;
        }
    }

    /// Calls `holds` until it returns true.
    pub async fn until(self, what: &str, mut holds: impl AsyncFnMut() -> bool) -> Result<()> {
        self.find(what, async || Ok(holds().await.then_some(())))
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Polling = Polling::new(Duration::from_millis(20), 1);
    const LONG: Polling = Polling::new(Duration::from_mins(1), 1);

    #[tokio::test]
    async fn polling_ends_with_the_first_result_or_error() {
        let mut answers = [None, None, Some(1), Some(2)].into_iter();
        let found = LONG.find("a number", async || Ok(answers.next().flatten()));
        assert_eq!(found.await.unwrap(), 1);

        let failed = LONG.find::<()>("a number", async || anyhow::bail!("it exited"));
        assert_eq!(failed.await.unwrap_err().to_string(), "it exited");
    }

    #[tokio::test]
    async fn a_check_that_never_holds_or_never_returns_times_out() {
        let never_holds = SHORT.until("the node", async || false).await;
        let hangs = SHORT
            .until("the node", async || std::future::pending().await)
            .await;
        for result in [never_holds, hangs] {
            let message = result.unwrap_err().to_string();
            assert_eq!(message, "timed out after 20ms waiting for the node");
        }
    }
}
