//! Which node holds which role, in scripted runs with the real operators. Times are simulated.
//!
//! `SIM_SEEDS=N` sets the number of seeds of each test, and `SIM_VERBOSE=1` prints every event.

mod slow_nodes;
mod suspension;
mod two_standbys;

use standby_sim::{Layout, Managed};

const DEFAULT_SEEDS: u64 = 3;

#[track_caller]
fn for_each_seed<T>(layout: Layout, steps: impl Fn(&mut Managed) -> T) -> Vec<T> {
    let seeds = std::env::var("SIM_SEEDS")
        .map_or(DEFAULT_SEEDS, |text| text.parse().expect("a whole number"));
    let run =
        |seed| Managed::run(seed, layout, &steps).unwrap_or_else(|failure| panic!("{failure}"));
    (0..seeds).map(run).collect()
}
