//! Shrinks a failing walk to one in which every trait, event and wait is needed.

use super::checks::{Check, Failure};
use super::walk::Walk;
use super::walker::play;

const GIST_CHARS: usize = 40;

/// Returns a walk that fails in the same way, and its failure.
pub fn shrink(mut walk: Walk, mut failure: Failure) -> (Walk, Failure) {
    loop {
        let found = simpler(&walk).into_iter().find_map(|simpler| {
            let other = play(&simpler).err()?;
            (gist(&other) == gist(&failure)).then_some((simpler, other))
        });
        match found {
            Some(found) => (walk, failure) = found,
            None => return (walk, failure),
        }
    }
}

/// The check and the first words of a failure, without the numbers that depend on the walk.
fn gist(failure: &Failure) -> (Check, String) {
    let letters = failure.why.chars().filter(|char| !char.is_ascii_digit());
    (failure.check, letters.take(GIST_CHARS).collect())
}

/// The walks that are one edit simpler, with the largest gains first.
fn simpler(walk: &Walk) -> Vec<Walk> {
    let mut walks = Vec::new();
    let mut add = |edit: &dyn Fn(&mut Walk)| {
        let mut edited = walk.clone();
        edit(&mut edited);
        walks.push(edited);
    };
    for at in (0..walk.steps.len()).rev() {
        add(&|walk| _ = walk.steps.remove(at));
    }
    for at in 0..walk.traits.len() {
        add(&|walk| _ = walk.traits.remove(at));
    }
    if walk.nodes > 1 {
        add(&|walk| walk.nodes -= 1);
    }
    for (at, step) in walk.steps.iter().enumerate() {
        if step.wait_seconds > 0 {
            add(&|walk| walk.steps[at].wait_seconds = 0);
            add(&|walk| walk.steps[at].wait_seconds /= 2);
        }
    }
    walks
}
