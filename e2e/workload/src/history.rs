//! The in-memory history of a workload. Times are microseconds since the Unix epoch, so they can be
//! compared with the timestamps in a status.

use std::sync::Mutex;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A put and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The key, written only once.
    pub key: String,
    /// The send time.
    pub begun_us: i64,
    /// The time of the response or timeout.
    pub ended_us: i64,
    /// The revision, if it was acknowledged.
    pub revision: Option<i64>,
    /// The error, if the put was not acknowledged. It may still have taken effect.
    #[serde(rename = "doubt")]
    pub error_message: Option<String>,
}

/// An event delivered by the watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    /// The key that was put.
    pub key: String,
    /// The revision of the event.
    pub revision: i64,
    /// The time of delivery.
    pub at_us: i64,
}

/// Everything that the writers and the watch observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// All puts.
    pub puts: Vec<Put>,
    /// All watch events.
    pub seen: Vec<WatchEvent>,
    /// How many times the watch was reopened.
    pub watch_reopened: u64,
}

/// An interval without an acknowledged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The time of the last acknowledgment before the gap.
    pub from_us: i64,
    /// The time of the first acknowledgment after the gap.
    pub to_us: i64,
}

impl Gap {
    /// The longest gap between consecutive times that ends after `since_us`.
    pub fn longest(times_us: &[i64], since_us: i64) -> Option<Self> {
        let mut times = times_us.to_vec();
        times.sort_unstable();
        times
            .windows(2)
            .map(|pair| Self {
                from_us: pair[0],
                to_us: pair[1],
            })
            .filter(|gap| gap.to_us > since_us)
            .max_by_key(|gap| gap.to_us - gap.from_us)
    }

    /// The length in milliseconds.
    pub fn millis(&self) -> f64 {
        let micros = u32::try_from(self.to_us - self.from_us).unwrap_or(u32::MAX);
        f64::from(micros) / 1000.0
    }
}

impl History {
    /// The longest write gap that ends after `since_us`.
    pub fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        let times: Vec<i64> = self
            .puts
            .iter()
            .filter(|put| put.revision.is_some())
            .map(|put| put.ended_us)
            .collect();
        Gap::longest(&times, since_us)
    }

    /// The time of the last acknowledgment, or 0 before the first.
    pub fn last_acknowledged_us(&self) -> i64 {
        let last = self.puts.iter().rev().find(|put| put.revision.is_some());
        last.map_or(0, |put| put.ended_us)
    }

    /// The number of acknowledged puts.
    pub fn acknowledged(&self) -> usize {
        self.puts
            .iter()
            .filter(|put| put.revision.is_some())
            .count()
    }
}

/// A history that several tasks append to.
#[derive(Default)]
pub(super) struct Shared(Mutex<History>);

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut History) -> T) -> T {
        change(&mut self.0.lock().expect("the history lock is not poisoned"))
    }

    pub(super) fn put(&self, put: Put) {
        self.change(|history| history.puts.push(put));
    }

    pub(super) fn seen(&self, seen: impl IntoIterator<Item = WatchEvent>) {
        self.change(|history| history.seen.extend(seen));
    }

    pub(super) fn reopened(&self) {
        self.change(|history| history.watch_reopened += 1);
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.change(|history| history.acknowledged())
    }

    pub(super) fn last_acknowledged_us(&self) -> i64 {
        self.change(|history| history.last_acknowledged_us())
    }

    pub(super) fn last_seen(&self) -> i64 {
        self.change(|history| history.seen.last().map_or(0, |seen| seen.revision))
    }

    pub(super) fn copy(&self) -> History {
        self.change(|history| history.clone())
    }
}

/// The current time in microseconds since the Unix epoch.
pub fn now_us() -> i64 {
    Timestamp::now().as_microsecond()
}
