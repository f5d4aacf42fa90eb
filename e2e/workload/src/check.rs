//! Reads back the written data and checks the history against it.

use std::collections::BTreeMap;

use etcd_client::{Client, GetOptions};
use serde::{Deserialize, Serialize};

use super::client::Target;
use super::history::History;
use super::writer;
use crate::limits::{CHECK_TIMEOUT, READ_PAGE_KEYS};
use standby_e2e_base::command::poll_until;
use standby_e2e_base::error::Result;

/// The stored state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The value.
    pub value: Vec<u8>,
    /// The mod revision.
    pub revision: i64,
    /// The number of writes since the key was created.
    pub version: i64,
}

/// The result of checking a history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Writes that were acknowledged.
    pub acknowledged_writes: usize,
    /// Writes whose outcome the writer never learned.
    pub writes_in_doubt: usize,
    /// In-doubt writes that are in the store.
    pub doubtful_writes_stored: usize,
    /// Acknowledged writes that are missing or changed.
    pub lost_writes: usize,
    /// Stored writes that the watch never delivered.
    pub watch_events_missed: usize,
    /// Events that the watch delivered more than once.
    pub watch_events_doubled: usize,
    /// Events for writes that are not in the store, and so were delivered before being committed.
    pub watch_events_untrue: usize,
    /// Events delivered after one with a higher revision.
    pub watch_events_late: usize,
    /// How many times the watch was reopened.
    pub watch_reopened: u64,
    /// Descriptions of the first few violations.
    pub examples: Vec<String>,
}

/// The maximum number of violations described in a verdict.
const EXAMPLES: usize = 10;

impl Verdict {
    /// Whether there are no violations.
    pub fn is_clean(&self) -> bool {
        self.lost_writes == 0
            && self.watch_events_missed == 0
            && self.watch_events_doubled == 0
            && self.watch_events_untrue == 0
            && self.watch_events_late == 0
    }

    fn example(&mut self, text: String) {
        if self.examples.len() < EXAMPLES {
            self.examples.push(text);
        }
    }
}

/// Reads every key under a prefix with paginated linearizable reads at a single revision.
pub async fn read_back(target: &Target, prefix: &str) -> Result<BTreeMap<String, Stored>> {
    poll_until("all keys to be read back", CHECK_TIMEOUT, async || {
        let mut client = target
            .quick_client()
            .await
            .map_err(|error| error.to_string())?;
        let options = GetOptions::new();
        let read = pages(&mut client, prefix, &options).await;
        read.map_err(|error| error.to_string())
    })
    .await
}

/// Reads every key under a prefix with serializable reads, which may be stale.
pub async fn read_back_locally(target: &Target, prefix: &str) -> Result<BTreeMap<String, Stored>> {
    let mut client = target.quick_client().await?;
    let options = GetOptions::new().with_serializable();
    pages(&mut client, prefix, &options).await
}

async fn pages(
    client: &mut Client,
    prefix: &str,
    options: &GetOptions,
) -> Result<BTreeMap<String, Stored>> {
    let mut found = BTreeMap::new();
    let mut from = prefix.to_owned();
    let mut revision = 0;
    let end = format!("{}{}", &prefix[..prefix.len() - 1], '0');
    loop {
        let options = options
            .clone()
            .with_range(end.as_str())
            .with_limit(READ_PAGE_KEYS)
            .with_revision(revision);
        let page = client.get(from.as_str(), Some(options)).await?;
        revision = page
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision)
            .max(revision);
        for pair in page.kvs() {
            let key = String::from_utf8_lossy(pair.key()).into_owned();
            from = format!("{key}\0");
            let stored = Stored {
                value: pair.value().to_vec(),
                revision: pair.mod_revision(),
                version: pair.version(),
            };
            found.insert(key, stored);
        }
        if !page.more() {
            return Ok(found);
        }
    }
}

/// Checks a history against the final contents of the store.
pub fn compare(history: &History, stored: &BTreeMap<String, Stored>) -> Verdict {
    let mut verdict = compare_writes(history, stored);
    compare_watch(history, stored, &mut verdict);
    verdict
}

/// Like [`compare`], for a history without a watch.
pub fn compare_writes(history: &History, stored: &BTreeMap<String, Stored>) -> Verdict {
    let mut verdict = Verdict {
        watch_reopened: history.watch_reopened,
        ..Verdict::default()
    };
    for put in &history.puts {
        let found = stored.get(&put.key);
        match put.revision {
            None => {
                verdict.writes_in_doubt += 1;
                verdict.doubtful_writes_stored += usize::from(found.is_some());
            }
            Some(revision) => {
                verdict.acknowledged_writes += 1;
                let kept = found.is_some_and(|found| {
                    let value = writer::value(&put.key, found.value.len());
                    found.revision == revision && found.version == 1 && found.value == value
                });
                if !kept {
                    verdict.lost_writes += 1;
                    verdict.example(format!(
                        "{} was acknowledged at revision {revision}, the store has {:?}",
                        put.key,
                        found.map(|found| (found.revision, found.version))
                    ));
                }
            }
        }
    }
    verdict
}

fn compare_watch(history: &History, stored: &BTreeMap<String, Stored>, verdict: &mut Verdict) {
    let mut deliveries: BTreeMap<&str, usize> = BTreeMap::new();
    let mut last = 0;
    for seen in &history.seen {
        *deliveries.entry(&seen.key).or_default() += 1;
        if seen.revision < last {
            verdict.watch_events_late += 1;
            verdict.example(format!(
                "{} at {} was delivered after {last}",
                seen.key, seen.revision
            ));
        }
        last = last.max(seen.revision);
        if stored
            .get(&seen.key)
            .is_none_or(|found| found.revision != seen.revision)
        {
            verdict.watch_events_untrue += 1;
            verdict.example(format!(
                "{} was delivered at {} but is not stored",
                seen.key, seen.revision
            ));
        }
    }
    for (key, times) in &deliveries {
        if *times > 1 {
            verdict.watch_events_doubled += times - 1;
            verdict.example(format!("{key} was delivered {times} times"));
        }
    }
    for (key, found) in stored {
        if !deliveries.contains_key(key.as_str()) {
            verdict.watch_events_missed += 1;
            verdict.example(format!("{key} at {} was never delivered", found.revision));
        }
    }
}

#[cfg(test)]
mod tests;
