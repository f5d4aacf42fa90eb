//! A load of numbered records that works with both interfaces. Unlike the checked workloads, it
//! writes a known amount of data, and can move from one cluster to another.

mod client;
mod reader;

use std::collections::BTreeMap;
use std::time::Instant;

use tokio::time::sleep;

pub use self::client::{RecordClient, position, zeo_options};
pub use self::reader::Reader;
use crate::command::poll_until;
use crate::error::{Error, Result, ensure};
use crate::limits::{CHECK_TIMEOUT, CHECKED_LOAD_PAUSE, FAILOVER_TIMEOUT};
use standby_workload::Target;

/// Writes records, and remembers the acknowledged ones.
#[derive(Clone)]
pub struct Records {
    /// The size of the next records. It must be below 1 MiB.
    pub record_bytes: usize,
    /// The last number that was attempted. A write in doubt is never repeated.
    last_number: u64,
    acknowledged: BTreeMap<u64, Vec<u8>>,
    /// When the last record was acknowledged.
    pub acknowledged_at: Instant,
}

impl Records {
    /// Prepares for incompressible records of `record_bytes`.
    pub fn new(record_bytes: usize) -> Self {
        Self {
            record_bytes,
            last_number: 0,
            acknowledged: BTreeMap::new(),
            acknowledged_at: Instant::now(),
        }
    }

    /// Writes `count` records and returns their numbers. Reconnects after a failure.
    pub async fn write(&mut self, target: &Target, count: usize) -> Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let mut connection = None;
        let deadline = tokio::time::Instant::now() + FAILOVER_TIMEOUT;
        while numbers.len() < count {
            match self.attempt(target, &mut connection).await {
                Ok(number) => numbers.push(number),
                Err(error) if tokio::time::Instant::now() > deadline => {
                    return Err(Error::Timeout {
                        what: format!("{count} records to be written"),
                        waited: FAILOVER_TIMEOUT,
                        last: error.to_string(),
                    });
                }
                Err(_) => sleep(CHECKED_LOAD_PAUSE).await,
            }
        }
        Ok(numbers)
    }

    /// Keeps writing to `target` while `action` runs, and ignores failed writes.
    pub async fn write_during<T>(
        &mut self,
        target: &Target,
        action: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let write = async {
            let mut connection = None;
            loop {
                let _ = self.attempt(target, &mut connection).await;
                sleep(CHECKED_LOAD_PAUSE).await;
            }
        };
        tokio::select! {
            result = Box::pin(action) => result,
            result = Box::pin(write) => result,
        }
    }

    /// Attempts one write on a new connection, and returns the record's number.
    pub async fn try_write(&mut self, target: &Target) -> Result<u64> {
        self.attempt(target, &mut None).await
    }

    async fn attempt(
        &mut self,
        target: &Target,
        connection: &mut Option<RecordClient>,
    ) -> Result<u64> {
        let mut client = match connection.take() {
            Some(client) => client,
            None => RecordClient::writer(target).await?,
        };
        self.last_number += 1;
        let data = standby_zeo_load::record(std::iter::empty(), self.record_bytes);
        client.put(self.last_number, &data).await?;
        self.acknowledged.insert(self.last_number, data);
        self.acknowledged_at = Instant::now();
        *connection = Some(client);
        Ok(self.last_number)
    }

    /// Forgets records whose loss was approved.
    pub fn forget(&mut self, numbers: &[u64]) {
        self.acknowledged
            .retain(|number, _| !numbers.contains(number));
    }

    /// Waits until `target` has the newest acknowledged record, and checks that it has all others.
    pub async fn expect_copy(&self, name: &str, target: &Target) -> Result<()> {
        let newest = self.acknowledged.keys().next_back();
        let newest = *newest.ok_or_else(|| Error::Unexpected("nothing was written".to_owned()))?;
        let has_newest = async || {
            let client = RecordClient::reader(target).await;
            let mut client = client.map_err(|error| error.to_string())?;
            match client.get(newest).await {
                Ok(Some(_)) => Ok(client),
                Ok(None) => Err(format!("record {newest} is missing")),
                Err(error) => Err(error.to_string()),
            }
        };
        let what = format!("{name} to catch up");
        let mut client = poll_until(&what, CHECK_TIMEOUT, has_newest).await?;
        for (number, data) in &self.acknowledged {
            let found = client.get(*number).await?;
            ensure(found.as_ref() == Some(data), || {
                let state = if found.is_some() { "wrong" } else { "missing" };
                format!("the acknowledged record {number} is {state} at {name}")
            })?;
        }
        Ok(())
    }
}
