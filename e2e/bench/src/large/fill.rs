//! The seeded data of `bench large`. Each write that creates objects is followed by one that updates as many
//! earlier ones, so half of the versions are history, and share their files with current ones.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use etcd_client::{Error, GetOptions, KvClient, Txn, TxnOp};
use futures::{StreamExt as _, TryStreamExt as _};
use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::results::figures;
use super::store::{Node, Store};
use super::{Bench, GIB, Part};
use crate::disk::megabytes;

const PREFIX: &str = "/registry/pods/";
const VALUE_BYTES: Range<usize> = 4_096..8_192;
const MEAN_VALUE_BYTES: u64 = 6_144;
/// Far larger than a compressor's window, so values that are cut from it do not compress.
const NOISE_BYTES: usize = 16 << 20;
/// The fewest that the Kubernetes mix takes.
const OBJECTS_MIN: u64 = 100;
/// etcd keeps 5,000 log entries in memory, so larger ones would take the memory of its page cache.
const PUTS_PER_TXN: u64 = 32;
const TXNS_IN_FLIGHT: usize = 32;
/// The last objects are written one at a time. etcd keeps up to 10,000 log entries on disk and reads them at a
/// start, so large ones would count against it.
const SINGLE_OBJECTS: u64 = 5_000;
/// A transaction is repeated after a timeout or an election, which an overloaded etcd has.
const ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The number of objects whose versions take `gib`.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the size is positive and bounded"
)]
pub(super) fn objects(gib: f64) -> u64 {
    ((gib * GIB as f64) as u64 / value_bytes(1)).max(OBJECTS_MIN)
}

pub(super) const fn value_bytes(objects: u64) -> u64 {
    2 * objects * MEAN_VALUE_BYTES
}

/// The key that `kubemix` gives an object, so that its load goes to these.
fn key(number: u64) -> String {
    let namespace = number * 619 % 1_000;
    format!("{PREFIX}namespace-{namespace:03}/pod-{number:010}")
}

/// The objects that each transaction writes, in order to create `new` ones.
fn batches(new: Range<u64>, puts: u64) -> impl Iterator<Item = Range<u64>> {
    let mut rng = SmallRng::seed_from_u64(new.start);
    (0..(new.end - new.start).div_ceil(puts)).flat_map(move |batch| {
        let first = new.start + batch * puts;
        let count = puts.min(new.end - first);
        let updated = rng.random_range(0..=first);
        [first..first + count, updated..updated + count]
    })
}

async fn write(kv: &KvClient, noise: &[u8], new: Range<u64>, puts: u64) -> Result<()> {
    let writes = batches(new, puts).zip(0..).map(async |(numbers, seed)| {
        let mut attempt = 1;
        loop {
            let mut rng = SmallRng::seed_from_u64(seed);
            let put = |number| {
                let start = rng.random_range(0..NOISE_BYTES - VALUE_BYTES.end);
                let value = &noise[start..start + rng.random_range(VALUE_BYTES)];
                TxnOp::put(key(number), value, None)
            };
            let txn = Txn::new().and_then(numbers.clone().map(put).collect::<Vec<_>>());
            match kv.clone().txn(txn).await {
                Err(Error::GRpcStatus(_)) if attempt < ATTEMPTS => attempt += 1,
                outcome => return outcome.map(drop),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    });
    let writes = futures::stream::iter(writes).buffer_unordered(TXNS_IN_FLIGHT);
    Ok(writes.try_collect().await?)
}

impl Bench<'_> {
    pub(super) async fn fill(&self, store: &mut impl Store) -> Result<()> {
        for (at, node) in store.nodes().iter().enumerate() {
            self.track(&node.name, node.pid)?;
            store.await_revision(at, 0).await?;
        }
        let mut noise = vec![0; NOISE_BYTES];
        SmallRng::seed_from_u64(0).fill_bytes(&mut noise);
        let primary = store.node(store.primary().await?);
        let kv = primary.client().await?.kv_client();
        let batched = self.objects - SINGLE_OBJECTS.min(self.objects / 2);
        let fill = async {
            let began = Instant::now();
            write(&kv, &noise, 0..batched, PUTS_PER_TXN).await?;
            store.catch_up().await?;
            let speed = megabytes(value_bytes(batched)) / began.elapsed().as_secs_f64();
            write(&kv, &noise, batched..self.objects, 1).await?;
            store.catch_up().await?;
            let size = primary.status().await?.db_size().unsigned_abs();
            Ok(figures([
                ("objects", self.objects as f64),
                ("mbPerSecond", speed),
                ("databaseMb", megabytes(size)),
            ]))
        };
        self.measure(Part::Fill, fill).await?;
        self.expect_objects(&primary).await
    }

    pub(super) async fn expect_objects(&self, node: &Node) -> Result<()> {
        let options = GetOptions::new()
            .with_prefix()
            .with_count_only()
            .with_serializable();
        let mut client = node.client().await?;
        let found = client.get(PREFIX, Some(options)).await?.count();
        ensure!(
            found.unsigned_abs() == self.objects,
            "{} has {found} of {} objects",
            node.name,
            self.objects
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests;
