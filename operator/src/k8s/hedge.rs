//! Hedging: an operation that takes long is started again, and the first useful result counts.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

/// Starts an `attempt` every `interval`, up to `attempts_max`, and returns the first result that
/// `is_final` accepts. Any other result is returned only if no further attempt is running.
pub async fn hedge<F: Future>(
    attempt: impl Fn() -> F,
    attempts_max: u32,
    interval: Duration,
    is_final: impl Fn(&F::Output) -> bool,
) -> F::Output {
    let began = Instant::now();
    let mut running = FuturesUnordered::from_iter([attempt()]);
    let mut started = 1;
    loop {
        tokio::select! {
            biased;
            Some(result) = running.next() => {
                if is_final(&result) || running.is_empty() {
                    return result;
                }
            }
            () = sleep_until(began + interval * started), if started < attempts_max => {
                running.push(attempt());
                started += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests;
