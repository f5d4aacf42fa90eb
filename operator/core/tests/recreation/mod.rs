//! Seeded histories of one name: its cluster is deleted, lost, copied, taken back and applied again.
//!
//! A [`world`] has two Kubernetes clusters that apply one manifest and share one [`store`]. Their operators
//! derive all facts from Kubernetes objects. After each apply, these [`checks`] hold:
//!
//! 1. A cluster that serves has every write that was acknowledged under its name and that its volumes, the
//!    store or the source of `spec.bootstrap` still have, unless the user has chosen otherwise.
//! 2. It takes no data unasked that another cluster still writes, or that another site has taken over.
//! 3. Volumes that may lack an acknowledged write start a new history.
//! 4. Otherwise it serves nothing, deletes nothing, and offers commands that work.
//! 5. It does not ask if the last cluster of that name is the only candidate.
//!
//! `RECREATION_SEEDS`, such as `0..5000` or `7,19`, chooses other seeds.

mod checks;
mod events;
mod examples;
mod store;
mod world;

use std::panic::{self, AssertUnwindSafe};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use standby_api::Interface;

use self::events::Event;
use self::world::World;
use crate::support::seeds::{chosen_seeds, in_parallel, silence_worker_panics};

const DEFAULT_SEEDS: &str = "0..400";
/// A plain `cargo test` is unoptimized, so it plays only a sample of those seeds.
const DEFAULT_STRIDE: usize = if cfg!(feature = "system-tests") {
    1
} else {
    13
};
/// The number of times that a history applies the manifest.
const APPLIES: usize = 5;

#[test]
fn a_cluster_that_comes_back_has_its_newest_data_or_asks() {
    silence_worker_panics();
    let seeds = chosen_seeds("RECREATION_SEEDS", DEFAULT_SEEDS, DEFAULT_STRIDE);
    let failures = in_parallel(&seeds, |seed| Some((*seed, play(*seed).err()?)));
    for (seed, failure) in &failures {
        let summary = failure.lines().next().filter(|_| failures.len() > 1);
        println!("seed {seed}: {}", summary.unwrap_or(failure));
    }
    assert!(
        failures.is_empty(),
        "{} of {} histories fail; select one with RECREATION_SEEDS",
        failures.len(),
        seeds.len()
    );
}

fn play(seed: u64) -> Result<(), String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let interface = [Interface::Etcd, Interface::Zeo][usize::from(rng.random_bool(0.5))];
    let instances = [1, 3, 3][rng.random_range(0..3)];
    let mut world = World::new(interface, instances, rng.random_bool(0.9), rng.random());
    let played = panic::catch_unwind(AssertUnwindSafe(|| {
        while world.applies < APPLIES {
            world.play(Event::draw(&mut rng));
        }
    }));
    played.map_err(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or(panic.downcast_ref::<&str>().copied());
        let message = message.unwrap_or_default();
        let (summary, details) = message.split_once('\n').unwrap_or((message, ""));
        let events = world.events.join(", ");
        format!("{summary} after {interface:?} x{instances}: {events}\n{details}")
    })
}
