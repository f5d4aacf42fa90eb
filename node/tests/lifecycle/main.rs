//! Overlaps operations and faults on real processes. Every success must equal an oracle, every
//! failure must name an injected fault, and every operation must succeed once the faults are healed.
//!
//! | Variable | Meaning |
//! |---|---|
//! | `LIFECYCLE_SEEDS` | Seeds and ranges, such as `7,20-29` |
//! | `LIFECYCLE_SECONDS` | No further seed starts after this long |
//! | `LIFECYCLE_NODE` | Another `standby-node` binary |
//!
//! A seed fixes the setup and the steps, but not the timing. To add an operation, extend
//! [`operations::Operation`]; to add a fault, extend [`schedule`] and [`history::Fault`].

mod compare;
mod damage;
mod database;
mod drill;
mod etcd;
mod history;
mod migration;
mod operations;
mod process;
mod repair;
mod rewind;
mod schedule;
mod sole_copy;
mod world;
mod zeo;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context as _, Result};
use tokio::task::LocalSet;

use crate::database::Database;
use crate::world::{Setup, World};

/// Together, these seeds cover clusters of one to three nodes and take every step.
const DEFAULT_SEEDS: &str = "82,350,357";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn etcd_equals_its_model_or_names_the_fault() -> Result<()> {
    Box::pin(run_seeds(etcd::Etcd::default())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn zeo_equals_a_file_storage_or_names_the_fault() -> Result<()> {
    Box::pin(run_seeds(zeo::Zeo::start()?)).await
}

#[test]
fn the_default_seeds_take_every_step() {
    let seeds = DEFAULT_SEEDS.split(',').flat_map(str::parse);
    assert_eq!(schedule::missing_steps(seeds), []);
}

fn seeds() -> Result<impl Iterator<Item = u64>> {
    let given = std::env::var("LIFECYCLE_SEEDS").unwrap_or(DEFAULT_SEEDS.to_owned());
    let ranges = given.split(',').map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
    });
    let ranges = ranges.collect::<Option<Vec<_>>>();
    let invalid = || format!("LIFECYCLE_SEEDS is {given:?}, but must be like 7,20-29");
    Ok(ranges.with_context(invalid)?.into_iter().flatten())
}

async fn run_seeds<D: Database>(database: D) -> Result<()> {
    let seconds = std::env::var("LIFECYCLE_SECONDS").map_or(Ok(u64::MAX), |text| text.parse());
    let seconds = seconds.context("LIFECYCLE_SECONDS must be a whole number")?;
    let database = Rc::new(database);
    let started = Instant::now();
    let seeds = seeds()?;
    let restored = world::restore_empty_volume(D::INTERFACE).await?;
    let mut counts = BTreeMap::<String, usize>::new();
    let mut failed = Vec::new();
    for seed in seeds {
        let setup = Setup::draw(seed);
        let name = format!("{:?} seed {seed}", D::INTERFACE);
        let world = World::start(Rc::clone(&database), setup, restored.path()).await;
        let mut world = world.with_context(|| name.clone())?;
        let result = LocalSet::new().run_until(Box::pin(world.run(seed))).await;
        *counts.entry("seeds".to_owned()).or_default() += 1;
        for event in &world.shared.history.borrow().events {
            *counts.entry(event.kind.clone()).or_default() += 1;
        }
        if let Err(error) = result {
            let steps = world.shared.history.borrow().to_string();
            let evidence = world.keep_evidence(&steps).await?;
            eprintln!("{name}: {setup:?}\n{steps}{name} FAILED: {error:#}");
            eprintln!(
                "its logs, volumes and archive are in {}",
                evidence.display()
            );
            failed.push(seed);
        } else {
            eprintln!("{name} passed at {} s", started.elapsed().as_secs());
        }
        if started.elapsed().as_secs() >= seconds {
            break;
        }
    }
    eprintln!("{:?} ran {counts:?}", D::INTERFACE);
    assert!(
        failed.is_empty(),
        "the seeds {failed:?} failed; select them with LIFECYCLE_SEEDS"
    );
    Ok(())
}
