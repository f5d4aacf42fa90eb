//! Collects the lines that the Go client prints.

use std::collections::BTreeMap;

use serde::Deserialize;

use standby_workload::{History, Put, WatchEvent, now_us};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Line {
    Put {
        writer: usize,
        member: u64,
        #[serde(flatten)]
        put: Put,
    },
    Seen(WatchEvent),
    ReadFailed(String),
    WatchEnded(String),
    Stopped,
}

/// What the client has reported so far.
#[derive(Default)]
pub(super) struct Report {
    pub history: History,
    /// The ID of the member that acknowledged the last write.
    pub member: u64,
    pub ended_watches: Vec<String>,
    /// Whether every request has ended after a stop.
    pub stopped: bool,
    /// The first line that could not be parsed.
    pub invalid: Option<String>,
    /// The send time of each writer's last acknowledged put.
    succeeded_us: BTreeMap<usize, i64>,
    /// The time and the error of each failed request.
    failures: Vec<(i64, String)>,
}

impl Report {
    pub fn add(&mut self, line: &str) {
        match serde_json::from_str(line) {
            Ok(Line::Put {
                writer,
                member,
                put,
            }) => {
                if let Some(error) = &put.error_message {
                    self.failures.push((put.ended_us, error.clone()));
                } else {
                    self.succeeded_us.insert(writer, put.begun_us);
                    self.member = member;
                }
                self.history.puts.push(put);
            }
            Ok(Line::Seen(event)) => self.history.seen.push(event),
            Ok(Line::ReadFailed(error)) => self.failures.push((now_us(), error)),
            Ok(Line::WatchEnded(error)) => {
                self.history.watch_reopened += 1;
                self.ended_watches.push(error);
            }
            Ok(Line::Stopped) => self.stopped = true,
            Err(error) => {
                self.invalid.get_or_insert(format!("{line}: {error}"));
            }
        }
    }

    /// The number of writers with an acknowledged put that was sent after `since_us`.
    pub fn writers_since(&self, since_us: i64) -> usize {
        let sent = self.succeeded_us.values();
        sent.filter(|sent_us| **sent_us > since_us).count()
    }

    pub fn failures(&self, since_us: i64) -> Vec<String> {
        let later = self.failures.iter().filter(|(at_us, _)| *at_us > since_us);
        later.map(|(_, error)| error.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
