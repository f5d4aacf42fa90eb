//! Chooses the seeds of a generated test, and plays them on all cores.

use std::num::NonZero;
use std::{env, panic, thread};

/// The name of the threads whose panics are reported as failures.
const WORKER_THREAD: &str = "seeds";

/// The seeds in the environment `variable`, or else every `stride`th of `default`.
pub fn chosen_seeds(variable: &str, default: &str, stride: usize) -> Vec<u64> {
    if let Ok(seeds) = env::var(variable) {
        return parse_seeds(&seeds);
    }
    parse_seeds(default).into_iter().step_by(stride).collect()
}

/// Parses a list of seeds and ranges, such as `7,19` or `0..20000`.
pub fn parse_seeds(text: &str) -> Vec<u64> {
    let number = |text: &str| text.parse::<u64>().expect("seeds are numbers");
    let range = |part: &str| match part.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(part)..number(part) + 1,
    };
    let seeds: Vec<u64> = text.split(',').flat_map(range).collect();
    assert!(!seeds.is_empty(), "no seed is selected");
    seeds
}

/// Like `filter_map`, on all cores.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], run: impl Fn(&T) -> Option<R> + Sync) -> Vec<R> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let run = &run;
    thread::scope(|scope| {
        let spawn = |chunk| {
            let builder = thread::Builder::new().name(WORKER_THREAD.into());
            let work = move || <[T]>::iter(chunk).filter_map(run).collect::<Vec<_>>();
            builder.spawn_scoped(scope, work).expect("a thread")
        };
        let chunks = items.chunks(items.len().div_ceil(threads).max(1));
        let workers: Vec<_> = chunks.map(spawn).collect();
        let results = workers.into_iter().map(thread::ScopedJoinHandle::join);
        results
            .flat_map(|result| result.expect("only the simulation panics"))
            .collect()
    })
}

/// The simulation's invariants panic with a whole transcript, which shrinking would print again and again.
pub fn silence_worker_panics() {
    let default = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if thread::current().name() != Some(WORKER_THREAD) {
            default(info);
        }
    }));
}
