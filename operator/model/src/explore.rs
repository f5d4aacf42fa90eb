//! Breadth-first search of all reachable states, which yields a shortest counterexample.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::invariants::{Counterexample, Violation};
use crate::state::State;
use crate::steps::{Action, Model};
use crate::table::{Inserted, Table};
use crate::trace;

/// The number of states that a thread takes from the frontier at a time.
const CHUNK: usize = 512;
/// Upper bound on the average number of new successors per state in one level. It exceeds every
/// observed value.
const GROWTH: usize = 5;
/// The default limit on the number of states.
const STATES_MAX: usize = 180_000_000;

/// Resource limits and options of a search.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of states.
    pub states: usize,
    /// The maximum duration.
    pub time: Duration,
    /// The number of worker threads.
    pub threads: usize,
    /// Whether to print the progress of each level to standard error.
    pub verbose: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            states: STATES_MAX,
            time: Duration::from_hours(1),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            verbose: false,
        }
    }
}

/// The result of a search.
#[derive(Debug)]
pub struct SearchResult {
    /// The number of distinct states.
    pub states: usize,
    /// The number of transitions, including those to known states.
    pub transitions: usize,
    /// The greatest distance from the initial state.
    pub depth: usize,
    /// Whether every state within the bounds was visited.
    pub complete: bool,
    /// The duration of the search.
    pub time: Duration,
    /// The first violation found, with its trace.
    pub counterexample: Option<Counterexample>,
}

/// The fingerprint of a state, and the violation that a step from it causes.
type Found = (u64, Violation);

struct Level<'a> {
    model: &'a Model,
    table: &'a Table,
    frontier: &'a [State],
    next_chunk: AtomicUsize,
    transitions: AtomicUsize,
    found: Mutex<Option<Found>>,
    stop: AtomicBool,
    deadline: Instant,
}

impl Level<'_> {
    fn work(&self) -> Vec<State> {
        let mut new = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let at = self.next_chunk.fetch_add(CHUNK, Ordering::Relaxed);
            let Some(rest) = self.frontier.get(at..) else {
                break;
            };
            if rest.is_empty() {
                break;
            }
            for state in rest.iter().take(CHUNK) {
                self.expand(state, &mut new);
            }
            if Instant::now() >= self.deadline {
                self.stop.store(true, Ordering::Relaxed);
            }
        }
        new
    }

    fn expand(&self, state: &State, new: &mut Vec<State>) {
        let from = state.fingerprint();
        let steps = self.model.steps(state);
        self.transitions.fetch_add(steps.len(), Ordering::Relaxed);
        for (action, outcome) in steps {
            match outcome {
                Ok(next) => {
                    if self.model.is_redundant(state, action) {
                        continue;
                    }
                    let next = self.model.canonical(&next);
                    if self.table.insert(next.fingerprint(), from) == Inserted::New {
                        new.push(next);
                    }
                }
                Err(violation) => {
                    let mut found = self
                        .found
                        .lock()
                        .expect("no worker panics while holding the lock");
                    found.get_or_insert((from, violation));
                    self.stop.store(true, Ordering::Relaxed);
                    return;
                }
            }
        }
    }
}

/// Visits every reachable state of `model`, stopping early at a violation or a limit.
///
/// # Panics
/// If a worker thread panics.
#[must_use]
pub fn explore(model: &Model, limits: &Limits) -> SearchResult {
    let started = Instant::now();
    let mut table = Table::default();
    let start = model.canonical(&model.start());
    table.insert(start.fingerprint(), 0);
    let mut frontier = vec![start];
    let mut result = SearchResult {
        states: 1,
        transitions: 0,
        depth: 0,
        complete: false,
        time: Duration::ZERO,
        counterexample: None,
    };
    loop {
        table.reserve(frontier.len() * GROWTH);
        let level = Level {
            model,
            table: &table,
            frontier: &frontier,
            next_chunk: AtomicUsize::new(0),
            transitions: AtomicUsize::new(0),
            found: Mutex::new(None),
            stop: AtomicBool::new(false),
            deadline: started + limits.time,
        };
        let parts: Vec<Vec<State>> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..limits.threads)
                .map(|_| scope.spawn(|| level.work()))
                .collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("a worker thread panicked"))
                .collect()
        });
        result.transitions += level.transitions.load(Ordering::Relaxed);
        let stopped = level.stop.load(Ordering::Relaxed);
        let found = level.found.into_inner().expect("no worker panicked");
        let next = parts.concat();
        result.states = table.len();
        if let Some((at, violation)) = found {
            result.depth += 1;
            result.counterexample = Some(reconstruct_trace(model, &table, at, violation));
            break;
        }
        if limits.verbose {
            eprintln!(
                "  depth {}: {} states, {} new, {:.0} s",
                result.depth + 1,
                result.states,
                next.len(),
                started.elapsed().as_secs_f64()
            );
        }
        if next.is_empty() && !stopped {
            result.complete = true;
            break;
        }
        result.depth += 1;
        if stopped || result.states >= limits.states {
            break;
        }
        frontier = next;
    }
    result.time = started.elapsed();
    result
}

/// Reconstructs the trace to a violation, with consistent node names throughout.
///
/// The search visited reduced states. Where the same step is possible in the unreduced state, the
/// trace describes that one, so that it shows the real logs and epochs.
fn reconstruct_trace(
    model: &Model,
    table: &Table,
    at: u64,
    violation: Violation,
) -> Counterexample {
    let mut path = vec![at];
    let mut key = at;
    while let Some(parent) = table.parent(key).filter(|parent| *parent != 0) {
        path.push(parent);
        key = parent;
    }
    let mut state = model.reduce(&model.start());
    let mut unreduced = model.start();
    let mut steps = Vec::new();
    for key in path.iter().rev().skip(1) {
        let matches_key = |state: &State| model.canonical(state).fingerprint() == *key;
        let step = valid_steps(model, &state).find(|(_, next)| matches_key(next));
        let (action, next) = step.expect("the search reached this state by a step");
        let same = valid_steps(model, &unreduced)
            .find(|(same, next)| *same == action && matches_key(next));
        if let Some((_, after)) = same {
            steps.push(trace::step(&unreduced, action, &after));
            unreduced = after;
        } else {
            steps.push(trace::step(&state, action, &next));
            unreduced = model.reduce(&next);
        }
        state = model.reduce(&next);
    }
    let violating_step = |state: &State| {
        model
            .steps(state)
            .into_iter()
            .find(|(_, next)| next.is_err())
    };
    let last = violating_step(&unreduced).map(|last| (last, unreduced));
    let last = last.or_else(|| violating_step(&state).map(|last| (last, state)));
    let ((action, outcome), before) = last.expect("the search found a violation from this state");
    steps.push(trace::last(action, &before));
    Counterexample {
        violation: outcome.err().unwrap_or(violation),
        steps,
    }
}

fn valid_steps(model: &Model, state: &State) -> impl Iterator<Item = (Action, State)> {
    let steps = model.steps(state).into_iter();
    steps.filter_map(|(action, next)| Some((action, next.ok()?)))
}
