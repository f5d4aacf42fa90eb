//! Breadth-first search of all reachable states, which yields a shortest counterexample.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::invariants::{Breach, Violation};
use crate::state::State;
use crate::steps::{Action, Rules};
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
    pub talk: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            states: STATES_MAX,
            time: Duration::from_hours(1),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            talk: false,
        }
    }
}

/// The result of a search.
#[derive(Debug)]
pub struct Explored {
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
    pub violation: Option<Violation>,
}

/// The fingerprint of a state, and the violation that a step from it causes.
type Found = (u64, Breach);

struct Level<'a> {
    rules: &'a Rules,
    table: &'a Table,
    frontier: &'a [State],
    next_chunk: AtomicUsize,
    transitions: AtomicUsize,
    found: Mutex<Option<Found>>,
    stop: AtomicBool,
    until: Instant,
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
                self.one(state, &mut new);
            }
            if Instant::now() >= self.until {
                self.stop.store(true, Ordering::Relaxed);
            }
        }
        new
    }

    fn one(&self, state: &State, new: &mut Vec<State>) {
        let from = state.fingerprint();
        let steps = self.rules.steps(state);
        self.transitions.fetch_add(steps.len(), Ordering::Relaxed);
        for (action, outcome) in steps {
            match outcome {
                Ok(next) => {
                    if self.rules.needless(state, action) {
                        continue;
                    }
                    let next = self.rules.canonical(&next);
                    if self.table.insert(next.fingerprint(), from) == Inserted::New {
                        new.push(next);
                    }
                }
                Err(breach) => {
                    let mut found = self
                        .found
                        .lock()
                        .expect("no worker panics while holding the lock");
                    found.get_or_insert((from, breach));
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
pub fn explore(rules: &Rules, limits: &Limits) -> Explored {
    let began = Instant::now();
    let mut table = Table::default();
    let start = rules.canonical(&rules.start());
    table.insert(start.fingerprint(), 0);
    let mut frontier = vec![start];
    let mut done = Explored {
        states: 1,
        transitions: 0,
        depth: 0,
        complete: false,
        time: Duration::ZERO,
        violation: None,
    };
    loop {
        table.reserve(frontier.len() * GROWTH);
        let level = Level {
            rules,
            table: &table,
            frontier: &frontier,
            next_chunk: AtomicUsize::new(0),
            transitions: AtomicUsize::new(0),
            found: Mutex::new(None),
            stop: AtomicBool::new(false),
            until: began + limits.time,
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
        done.transitions += level.transitions.load(Ordering::Relaxed);
        let stopped = level.stop.load(Ordering::Relaxed);
        let found = level.found.into_inner().expect("no worker panicked");
        let next = parts.concat();
        done.states = table.len();
        if let Some((at, breach)) = found {
            done.depth += 1;
            done.violation = Some(explain(rules, &table, at, breach));
            break;
        }
        if limits.talk {
            eprintln!(
                "  depth {}: {} states, {} new, {:.0} s",
                done.depth + 1,
                done.states,
                next.len(),
                began.elapsed().as_secs_f64()
            );
        }
        if next.is_empty() && !stopped {
            done.complete = true;
            break;
        }
        done.depth += 1;
        if stopped || done.states >= limits.states {
            break;
        }
        frontier = next;
    }
    done.time = began.elapsed();
    done
}

/// Reconstructs the trace to a violation, with consistent node names throughout.
///
/// The search visited reduced states. Where the same step is possible in the unreduced state, the
/// trace describes that one, so that it shows the real logs and epochs.
fn explain(rules: &Rules, table: &Table, at: u64, breach: Breach) -> Violation {
    let mut way = vec![at];
    let mut key = at;
    while let Some(parent) = table.parent(key).filter(|parent| *parent != 0) {
        way.push(parent);
        key = parent;
    }
    let mut state = rules.reduce(&rules.start());
    let mut whole = rules.start();
    let mut steps = Vec::new();
    for key in way.iter().rev().skip(1) {
        let leads = |state: &State| rules.canonical(state).fingerprint() == *key;
        let step = possible(rules, &state).find(|(_, next)| leads(next));
        let (action, next) = step.expect("the search reached this state by a step");
        let same = possible(rules, &whole).find(|(same, next)| *same == action && leads(next));
        if let Some((_, after)) = same {
            steps.push(trace::step(&whole, action, &after));
            whole = after;
        } else {
            steps.push(trace::step(&state, action, &next));
            whole = rules.reduce(&next);
        }
        state = rules.reduce(&next);
    }
    let breaks = |state: &State| {
        rules
            .steps(state)
            .into_iter()
            .find(|(_, next)| next.is_err())
    };
    let last = breaks(&whole).map(|last| (last, whole));
    let last = last.or_else(|| breaks(&state).map(|last| (last, state)));
    let ((action, outcome), before) = last.expect("the search found a violation from this state");
    steps.push(trace::last(action, &before));
    Violation {
        breach: outcome.err().unwrap_or(breach),
        steps,
    }
}

fn possible(rules: &Rules, state: &State) -> impl Iterator<Item = (Action, State)> {
    let steps = rules.steps(state).into_iter();
    steps.filter_map(|(action, next)| Some((action, next.ok()?)))
}
