//! A seeded test of the real operator with real nodes. It declares, removes and rotates users, also beside
//! a typo or a pause, and fails over, recreates and restores the cluster. It keeps every certificate and
//! stream that it has ever had, and each must have exactly the access that the [`model`] gives it.
//!
//! `ACCESS_SEEDS` sets the number of seeds, and `ACCESS_FROM` the first.

mod client;
mod guards;
mod model;
mod nodes;
mod world;

use std::time::Instant;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use self::client::{Access, Client, Watch};
use self::model::{Declaration, Event, Model, PREFIXES};
use self::world::{NODES, World};
use crate::{TIMEOUT, setting};

const EVENTS_PER_SEED: usize = 16;

/// A certificate that a user's Secret has held.
struct Held {
    declaration: Declaration,
    client: Client,
    /// Its watches, each with its prefix. None has anything to deliver between two checks.
    watches: Vec<(&'static str, Watch)>,
    /// It has been refused as withdrawn, so it must not work again for an instant.
    is_dead: bool,
}

struct Run {
    world: World,
    model: Model,
    held: Vec<Held>,
    /// Each check has keys of its own, or a new watch on a follower could still get an earlier write.
    checks: u32,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_certificate_has_exactly_the_access_of_its_declaration() {
    let first = setting("ACCESS_FROM", 0);
    for seed in first..first + setting("ACCESS_SEEDS", 2) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut run = Run::start(0).await;
        for _ in 0..EVENTS_PER_SEED {
            let event = run.model.draw(&mut random);
            eprintln!("seed {seed}: {event:?}");
            run.play(event).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_restore_or_revert_brings_a_certificate_back() {
    let mut run = Run::start(1).await;
    for event in [
        Event::Recreate { keeps_users: true },
        Event::SaveSecrets,
        Event::Remove("batch"),
        Event::Declare("batch", PREFIXES[0]),
        Event::RaiseVersion("shop"),
        Event::DropVersion("shop"),
        Event::RestoreSecrets,
        Event::AddWildcards,
        Event::RestartOperator,
        Event::Annotate("batch"),
        Event::RestoreVolumes,
        Event::RestartWithoutOperator,
        Event::Recreate { keeps_users: false },
        Event::Declare("shop", PREFIXES[1]),
    ] {
        eprintln!("{event:?}");
        run.play(event).await;
    }
}

impl Run {
    async fn start(number: u8) -> Self {
        let model = Model::new();
        let world = World::start(number).await;
        world.edit(&model.resource());
        let mut run = Self {
            world,
            model,
            held: Vec::new(),
            checks: 0,
        };
        run.settle().await;
        run
    }

    async fn play(&mut self, event: Event) {
        self.model.apply(event);
        let (world, resource) = (&mut self.world, self.model.resource());
        match event {
            Event::Failover => world.kill_primary().await,
            Event::RestartOperator => world.restart_operator().await,
            Event::Recreate { .. } => world.recreate(&resource, false).await,
            Event::RestoreVolumes => world.recreate(&resource, true).await,
            Event::SaveSecrets => world.save_secrets(),
            Event::RestoreSecrets => world.restore_secrets().await,
            Event::RestartWithoutOperator => {
                let node = world.restart_follower_alone().await;
                for held in self.held.iter().filter(|held| held.is_dead) {
                    let access = held.client.access(node).await;
                    assert!(access.is_none_or(Access::is_refused));
                }
                world.restart_operator().await;
            }
            _ => world.edit(&resource),
        }
        self.settle().await;
        self.check_watches(event.stops_nodes()).await;
    }

    /// Waits until every certificate has its access on every node.
    async fn settle(&mut self) {
        let started = Instant::now();
        loop {
            self.world.advance().await;
            let Err(difference) = self.compare().await else {
                return self.open_watches().await;
            };
            assert!(
                started.elapsed() < TIMEOUT,
                "{difference}\n{}",
                self.world.describe()
            );
        }
    }

    async fn compare(&mut self) -> Result<(), String> {
        let mut result = self.world.check_settled();
        for held in &mut self.held {
            let expected = self.model.access_of(held.declaration);
            let mut is_as_expected = true;
            for node in NODES {
                let access = held.client.access(self.world.address(node)).await;
                assert!(
                    !held.is_dead || access.is_none_or(Access::is_refused),
                    "the certificate of {:?} works again on {node}: {access:?}",
                    held.declaration
                );
                if access != Some(expected) {
                    is_as_expected = false;
                    let declaration = held.declaration;
                    result = result.and(Err(format!(
                        "{declaration:?} has {access:?} on {node}, and should have {expected:?}"
                    )));
                }
            }
            held.is_dead |= is_as_expected && self.model.is_withdrawn(held.declaration);
        }
        result?;
        self.collect_certificates().await
    }

    /// Keeps the certificate of each user that should have a new one, once that works.
    async fn collect_certificates(&mut self) -> Result<(), String> {
        for declaration in self.model.in_effect() {
            if self.held.iter().any(|held| held.declaration == declaration) {
                continue;
            }
            let client = self.world.client(&format!("db-user-{}", declaration.user));
            let is_new = |client: &Client| self.held.iter().all(|held| held.client != *client);
            let client = client.filter(is_new);
            let client = client.ok_or_else(|| format!("{declaration:?} has no new certificate"))?;
            for node in NODES {
                let access = client.access(self.world.address(node)).await;
                if access != Some(self.model.access_of(declaration)) {
                    return Err(format!("{declaration:?} starts with {access:?} on {node}"));
                }
            }
            self.held.push(Held {
                declaration,
                client,
                watches: Vec::new(),
                is_dead: false,
            });
        }
        Ok(())
    }

    async fn open_watches(&mut self) {
        for held in &mut self.held {
            let prefix = self.model.prefix_of(held.declaration);
            if let Some(prefix) = prefix.filter(|_| held.watches.is_empty()) {
                for node in NODES {
                    let key = format!("{prefix}{}", self.checks);
                    let watch = held.client.watch(self.world.address(node), &key).await;
                    held.watches.push((prefix, watch));
                }
            }
        }
    }

    async fn check_watches(&mut self, may_have_ended: bool) {
        for held in self.held.iter_mut().filter(|held| held.is_dead) {
            for (_, watch) in held.watches.drain(..) {
                let declaration = held.declaration;
                assert!(
                    watch.ends().await,
                    "a quiet watch of {declaration:?} stays open"
                );
            }
        }
        for prefix in PREFIXES {
            self.world.write(&format!("{prefix}{}", self.checks)).await;
        }
        self.checks += 1;
        for held in &mut self.held {
            let permitted = self.model.prefix_of(held.declaration);
            for (prefix, watch) in held.watches.drain(..) {
                let (is_permitted, delivers) = (permitted == Some(prefix), watch.delivers().await);
                assert!(
                    delivers == is_permitted || (may_have_ended && !delivers),
                    "the watch of {:?} on {prefix} delivers: {delivers}",
                    held.declaration
                );
            }
        }
        self.open_watches().await;
    }
}
