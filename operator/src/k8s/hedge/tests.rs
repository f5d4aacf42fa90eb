use std::cell::Cell;

use super::*;
use crate::limits::ms;

const NEVER: u64 = 1_000_000;

/// Hedges every 100 ms over attempts that each take their time and succeed or fail. Returns the
/// index of the deciding attempt, the elapsed milliseconds and the number of attempts.
async fn race(attempts: [(u64, bool); 3]) -> (Result<usize, usize>, u128, usize) {
    let began = Instant::now();
    let started = Cell::new(0);
    let attempt = || {
        let index = started.replace(started.get() + 1);
        let (takes_ms, succeeds) = attempts[index];
        async move {
            tokio::time::sleep(ms(takes_ms)).await;
            if succeeds { Ok(index) } else { Err(index) }
        }
    };
    let result = hedge(attempt, 3, ms(100), Result::is_ok).await;
    (result, began.elapsed().as_millis(), started.get())
}

#[tokio::test(start_paused = true)]
async fn a_quick_result_needs_one_attempt() {
    assert_eq!(race([(10, true); 3]).await, (Ok(0), 10, 1));
    assert_eq!(race([(10, false); 3]).await, (Err(0), 10, 1));
}

#[tokio::test(start_paused = true)]
async fn a_later_attempt_overtakes_those_that_hang() {
    let attempts = [(NEVER, true), (NEVER, true), (10, true)];
    assert_eq!(race(attempts).await, (Ok(2), 210, 3));
}

#[tokio::test(start_paused = true)]
async fn a_slow_attempt_outlasts_later_failures_and_the_attempts_are_bounded() {
    let attempts = [(900, true), (10, false), (10, false)];
    assert_eq!(race(attempts).await, (Ok(0), 900, 3));
}
