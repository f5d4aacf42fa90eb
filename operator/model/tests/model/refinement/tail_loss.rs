//! V11: after a random run, each follower connects with every shorter log. If the real primary
//! accepts it, the model's must too.

use standby_core::replica::{Input, Mutant, Output, SessionId};
use standby_core::{Hello, Index, Message};
use standby_model::state::Id;
use standby_model::steps::Action;

use super::Driver;
use super::world::outline;

/// The number of random runs.
const SEEDS: u64 = 20;
/// The number of messages and disk jobs after which the system is idle, if no time passes.
const IDLE_AFTER: usize = 200;

#[derive(Debug, Default)]
struct Verdicts {
    accepted: usize,
    refused: usize,
    accepted_against_model: usize,
}

impl Driver {
    fn accepts(&mut self, primary: usize, follower: usize, length: u8) -> bool {
        let instance = &self.world.instances[follower];
        let hello = Hello {
            cluster_id: standby_model::views::cluster_id(),
            node: instance.node.clone(),
            view: instance.disk.view.clone(),
            log: outline(&instance.disk.log[..usize::from(length)]),
            commit: Index(0),
            damaged: false,
            attempt: 1,
        };
        let now = self.world.now;
        let session = SessionId(u64::MAX);
        let process = self.world.instances[primary].process.as_mut();
        let replica = &mut process.expect("the primary is running").replica;
        replica.step(now, Input::Accepted(session));
        replica.step(now, Input::Message(session, Message::Hello(hello)));
        replica.step(now, Input::Closed(session));
        let welcomes = |output: &Output| matches!(output, Output::Send(_, Message::Welcome { .. }));
        replica.drain().iter().any(welcomes)
    }

    /// Whether the model's primary can only make the follower discard its data.
    fn model_refuses(&self, primary: Id, follower: Id, length: u8) -> bool {
        let mut state = self.projection.state;
        let node = state.node_mut(follower);
        (node.log, node.unconfirmed) = (node.log.first(length), true);
        let steps = self.projection.model.steps(&state);
        let has = |step: fn(Id, Id) -> Action| {
            steps
                .iter()
                .any(|(action, _)| *action == step(follower, primary))
        };
        has(Action::Discard)
            && !has(Action::Confirm)
            && !has(Action::Append)
            && !has(Action::Truncate)
    }

    fn compare(&mut self, instances: [usize; 2], verdicts: &mut Verdicts) {
        let ids = instances.map(|at| {
            self.projection
                .id(&self.world.instances[at].node)
                .expect("known")
        });
        let [primary, follower] = ids.map(|id| *self.projection.state.node(id));
        if !primary.leads || follower.leads || primary.epoch != follower.epoch {
            return;
        }
        for length in 0..follower.log.len() {
            if !self.accepts(instances[0], instances[1], length) {
                verdicts.refused += 1;
            } else if self.model_refuses(ids[0], ids[1], length) {
                verdicts.accepted_against_model += 1;
            } else {
                verdicts.accepted += 1;
            }
        }
    }
}

fn verdicts(mutant: Option<Mutant>) -> Verdicts {
    let mut verdicts = Verdicts::default();
    for seed in 0..SEEDS {
        let mut driver = Driver::new(seed, mutant);
        driver.run();
        for _ in 0..IDLE_AFTER {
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
fn primary_refuses_every_truncated_log_that_the_model_refuses() {
    let sound = verdicts(None);
    assert!(sound.accepted > 0 && sound.refused > 0, "{sound:?}");
    assert_eq!(sound.accepted_against_model, 0, "{sound:?}");
    let mutated = verdicts(Some(Mutant::AcknowledgedForgotten));
    assert!(mutated.accepted_against_model > 0, "{mutated:?}");
}
