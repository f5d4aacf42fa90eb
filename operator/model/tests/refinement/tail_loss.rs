//! V11: after a random run, each follower connects with every shorter log. If the real primary
//! accepts it, the model's must too.

use standby_core::replica::{Input, Mutant, Output, SessionId};
use standby_core::{Hello, Index, Message};
use standby_model::state::Id;
use standby_model::steps::Action;

use crate::Driver;
use crate::world::outline;

/// The number of random runs.
const SEEDS: u64 = 20;
/// The number of messages and disk jobs after which the system is idle, if no time passes.
const QUIET_AFTER: usize = 200;

#[derive(Debug, Default)]
struct Verdicts {
    let_in: usize,
    refused: usize,
    let_in_against_the_model: usize,
}

impl Driver {
    fn lets_in(&mut self, primary: usize, follower: usize, length: u8) -> bool {
        let place = &self.world.places[follower];
        let hello = Hello {
            cluster_id: standby_model::views::cluster_id(),
            node: place.node.clone(),
            view: place.disk.view.clone(),
            log: outline(&place.disk.log[..usize::from(length)]),
            commit: Index(0),
            damaged: false,
            attempt: 1,
        };
        let (now, session) = (self.world.now, SessionId(u64::MAX));
        let process = self.world.places[primary].process.as_mut();
        let replica = &mut process.expect("the primary is running").replica;
        replica.step(now, Input::Accepted(session));
        replica.step(now, Input::Message(session, Message::Hello(hello)));
        replica.step(now, Input::Closed(session));
        let welcomes = |it: &Output| matches!(it, Output::Send(_, Message::Welcome { .. }));
        replica.drain().iter().any(welcomes)
    }

    /// Whether the model's primary can only make the follower discard its data.
    fn model_refuses(&self, primary: Id, follower: Id, length: u8) -> bool {
        let mut state = self.pair.state;
        let node = state.node_mut(follower);
        (node.log, node.unconfirmed) = (node.log.first(length), true);
        let steps = self.pair.rules.steps(&state);
        let has = |step: fn(Id, Id) -> Action| {
            steps
                .iter()
                .any(|(action, _)| *action == step(follower, primary))
        };
        has(Action::Discard) && !has(Action::Confirm) && !has(Action::Append) && !has(Action::Cut)
    }

    fn compare(&mut self, places: [usize; 2], verdicts: &mut Verdicts) {
        let ids = places.map(|at| self.pair.id(&self.world.places[at].node).expect("known"));
        let [primary, follower] = ids.map(|id| *self.pair.state.node(id));
        if !primary.leads || follower.leads || primary.epoch != follower.epoch {
            return;
        }
        for length in 0..follower.log.len() {
            if !self.lets_in(places[0], places[1], length) {
                verdicts.refused += 1;
            } else if self.model_refuses(ids[0], ids[1], length) {
                verdicts.let_in_against_the_model += 1;
            } else {
                verdicts.let_in += 1;
            }
        }
    }
}

fn verdicts(mutant: Option<Mutant>) -> Verdicts {
    let mut verdicts = Verdicts::default();
    for seed in 0..SEEDS {
        let mut driver = Driver::new(seed, mutant);
        driver.run();
        for _ in 0..QUIET_AFTER {
            driver.deliver();
            driver.disk();
        }
        for primary in 0..3 {
            for follower in 0..3 {
                driver.compare([primary, follower], &mut verdicts);
            }
        }
    }
    verdicts
}

#[test]
fn a_primary_refuses_every_shortened_log_that_the_model_refuses() {
    let sound = verdicts(None);
    assert!(sound.let_in > 0 && sound.refused > 0, "{sound:?}");
    assert_eq!(sound.let_in_against_the_model, 0, "{sound:?}");
    let broken = verdicts(Some(Mutant::AcknowledgedForgotten));
    assert!(broken.let_in_against_the_model > 0, "{broken:?}");
}
