//! Keeps the shards of fjall's block cache large on hosts with many CPUs.
//!
//! The cache has four shards for each CPU, and keeps no block that nearly fills one. With 64 CPUs,
//! every lookup would read its table's index from the disk again. fjall has no setting for the
//! shards, so the cache is created on a thread that sees few CPUs.

use std::path::Path;

use fjall::{Database, DatabaseBuilder};

use crate::limits::ENGINE_CACHE_CPUS;

/// Begins to configure the database in `dir`. The process's first cache decides the shards of all,
/// so every database must begin here.
pub(super) fn builder(dir: &Path, cache_bytes: u64) -> DatabaseBuilder<Database> {
    on_few_cpus(ENGINE_CACHE_CPUS, || {
        Database::builder(dir).cache_size(cache_bytes)
    })
}

fn on_few_cpus<T: Send>(count: usize, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            #[cfg(target_os = "linux")]
            if let Err(error) = confine_thread(count) {
                tracing::warn!(%error, "cannot limit the shards of the index's cache");
            }
            work()
        });
        thread.join().expect("creating a cache does not panic")
    })
}

#[cfg(target_os = "linux")]
fn confine_thread(count: usize) -> rustix::io::Result<()> {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

    let allowed = sched_getaffinity(None)?;
    let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    let mut few = CpuSet::new();
    cpus.take(count).for_each(|cpu| few.set(cpu));
    sched_setaffinity(None, &few)
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
