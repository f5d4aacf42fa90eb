//! A sequential writer with keys of its own, and the check of all that was acknowledged to it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{Client, Put};

/// The number of keys in a transaction.
const TRANSACTION_KEYS: usize = 3;

/// A unique value, kept as the seed and the size from which it can be generated again.
#[derive(Clone, Copy)]
struct Value {
    seed: u64,
    bytes: usize,
}

impl Value {
    /// Repeats a pattern of odd length, so that neighboring disk blocks differ.
    fn expand(self) -> Vec<u8> {
        let pattern = format!("{:016x}.", self.seed).into_bytes();
        pattern.repeat(self.bytes.div_ceil(pattern.len()))
    }
}

pub struct Writer {
    /// Each key's values by revision.
    history: BTreeMap<u64, BTreeMap<u64, Value>>,
    /// The transaction that was sent and not answered.
    in_doubt: Vec<(u64, Value)>,
    pub random: StdRng,
}

impl Writer {
    pub fn new(keys: impl Iterator<Item = u64>, seed: u64) -> Self {
        Self {
            history: keys.map(|key| (key, BTreeMap::new())).collect(),
            in_doubt: Vec::new(),
            random: StdRng::seed_from_u64(seed),
        }
    }

    fn revision_of(&self, key: u64) -> u64 {
        self.history[&key].keys().next_back().copied().unwrap_or(0)
    }

    pub fn last_revision(&self) -> u64 {
        self.history
            .keys()
            .map(|key| self.revision_of(*key))
            .max()
            .unwrap_or(0)
    }

    /// Commits a transaction. The first one creates all keys.
    pub async fn commit(
        &mut self,
        client: &mut Client,
        bytes: RangeInclusive<usize>,
    ) -> Result<()> {
        self.settle(client).await?;
        let count = if self.last_revision() == 0 {
            self.history.len()
        } else {
            TRANSACTION_KEYS
        };
        let mut puts = Vec::new();
        for &key in self.history.keys().sample(&mut self.random, count) {
            let value = Value {
                seed: self.random.random(),
                bytes: self.random.random_range(bytes.clone()),
            };
            self.in_doubt.push((key, value));
            puts.push(Put {
                key,
                replaces: self.revision_of(key),
                value: value.expand(),
            });
        }
        let revision = client.commit(puts).await?;
        self.record(revision);
        Ok(())
    }

    fn record(&mut self, revision: u64) {
        for (key, value) in self.in_doubt.drain(..) {
            self.history.entry(key).or_default().insert(revision, value);
        }
    }

    /// Reads one key to decide whether the transaction in doubt took effect. [`Self::check`] then
    /// requires that its other keys agree.
    async fn settle(&mut self, client: &mut Client) -> Result<()> {
        if let Some(&(key, value)) = self.in_doubt.first() {
            match client.read(key, None).await? {
                Some((revision, found)) if found == value.expand() => self.record(revision),
                _ => self.in_doubt.clear(),
            }
        }
        Ok(())
    }

    /// Checks every value that survives a pack to `packed`, and that no key has a later one. Returns
    /// the number of values checked.
    pub async fn check(&mut self, client: &mut Client, packed: u64) -> Result<usize> {
        self.settle(client).await?;
        let mut count = 0;
        for (key, values) in &self.history {
            for (age, (&revision, value)) in values.iter().rev().enumerate() {
                let subject = || format!("key {key} of revision {revision}");
                // The newest value is read as the current one, which shows that there is no later one.
                let at_revision = (age > 0).then_some(revision.max(packed));
                let found = client.read(*key, at_revision).await;
                let (at, bytes) = found.with_context(subject)?.unwrap_or_default();
                ensure!(at == revision, "{}: found revision {at}", subject());
                ensure!(
                    bytes == value.expand(),
                    "{}: found another value",
                    subject()
                );
                count += 1;
                if revision <= packed {
                    break;
                }
            }
        }
        Ok(count)
    }
}
