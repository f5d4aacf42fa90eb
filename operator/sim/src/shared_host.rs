//! Scripted runs with both operators, in which the leader shares its host with the primary. The
//! other operator has a host to itself.

use standby_api::names::ANNOTATION_SWITCHOVER;
use standby_api::reasons::Phase;

use crate::failure::{Failure, catch};
use crate::profile::Profile;
use crate::rng::Rng;
use crate::time::{MS, SECOND, Time};
use crate::workload::etcd::Etcd;
use crate::world::{ProcRef, World};

const NODES: usize = 3;
/// The host of the operator that starts first, and so leads.
const LEADER_HOST: usize = 0;
const FOLLOWER_HOST: usize = NODES;
/// Time for the cluster to start, and for a switchover.
const SETTLE: Time = 6 * SECOND;
const WRITE_INTERVAL: Time = 10 * MS;

/// The simulated time from a fault to the steps of its failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailoverTimes {
    /// The read-write Service points to the new primary.
    pub published_ms: u64,
    /// The new primary has acknowledged a write.
    pub acknowledged_ms: u64,
}

/// A healthy cluster whose primary runs on the leader's host.
pub struct SharedHost {
    world: World<Etcd>,
    /// The primary before the first fault.
    primary: ProcRef,
}

impl SharedHost {
    /// Starts the cluster and runs `steps` on it. The seed sets their phase relative to the renewals
    /// and polls of the Lease.
    ///
    /// # Panics
    /// Never: a panic in any step is returned as a failure.
    pub fn run<T>(seed: u64, steps: impl FnOnce(&mut Self) -> T) -> Result<T, Failure> {
        let mut rng = Rng::new(seed);
        let profile = Profile {
            hosts: NODES + 1,
            early_takeover: true,
            manual: false,
            watch_lag: 100 * MS,
            starts_hibernated: false,
            faults_during_bootstrap: false,
            ..Profile::scripted(seed, &mut rng, NODES)
        };
        let mut world = World::<Etcd>::new(seed, rng, profile, None);
        world.clients.stopped = true;
        world.operators[1].host = FOLLOWER_HOST;
        catch(seed, || {
            world.start();
            world.run_until(SETTLE);
            let found = world
                .running()
                .find(|(_, process)| process.host == LEADER_HOST);
            let (primary, process) = found.expect("a node runs on the leader's host");
            let epoch = world.api.newest().expect("a view is recorded").epoch;
            let request = format!("{}@{}", process.node.name, epoch.0);
            if world.primary() != Some(primary) {
                world.annotate(ANNOTATION_SWITCHOVER, &request);
            }
            // A restart shifts the follower's polls against the leader's renewals.
            let restart_after = world.rng.between(SECOND, 2 * SECOND);
            world.kill_operator(1, Some(restart_after));
            let phase = world.rng.below(SECOND);
            world.run_until(2 * SETTLE + phase);
            let mut script = Self { world, primary };
            assert_eq!(script.world.phase(), Some(Phase::Healthy));
            assert!(!script.has_failed_over() && script.leader_changes() == 0);
            steps(&mut script)
        })
    }

    /// Powers off the host of the leader and the primary.
    pub fn power_off_host(&mut self) {
        self.world.power_off(LEADER_HOST);
    }

    /// Partitions that host from all others and from the API server. Its processes keep running.
    pub fn isolate_host(&mut self) {
        for other in LEADER_HOST + 1..=self.world.api_site() {
            self.partition_host_from(other);
        }
    }

    /// Partitions that host from the other operator only.
    pub fn partition_host_from_follower(&mut self) {
        self.partition_host_from(FOLLOWER_HOST);
    }

    /// Stops the primary's process, as SIGSTOP does.
    pub fn pause_primary(&mut self) {
        if let Some(process) = self.world.proc_mut(self.primary) {
            process.paused_until = Time::MAX;
        }
    }

    /// Delays every API call by up to `millis`.
    pub fn slow_down_api(&mut self, millis: u64) {
        self.world.api.slow = millis * MS;
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.world.clear_faults();
    }

    /// Advances time without writes.
    pub fn advance(&mut self, millis: u64) {
        self.world.run_until(self.world.now + millis * MS);
    }

    /// Sends writes to every node until a new primary acknowledges one. Returns `None` if that takes
    /// longer than `limit_ms`.
    pub fn await_failover(&mut self, limit_ms: u64) -> Option<FailoverTimes> {
        let start = self.world.now;
        let mut published_ms = None;
        let elapsed_ms = |world: &World<Etcd>| (world.now - start) / MS;
        while elapsed_ms(&self.world) < limit_ms {
            let world = &mut self.world;
            let before = world.report.acknowledged;
            let running: Vec<ProcRef> = world.running().map(|(proc, _)| proc).collect();
            for proc in running {
                world.write_and_read(proc);
            }
            world.run_until(world.now + WRITE_INTERVAL);
            if self.has_failed_over() && self.is_primary_published() {
                let published_ms = *published_ms.get_or_insert(elapsed_ms(&self.world));
                if self.world.report.acknowledged > before {
                    return Some(FailoverTimes {
                        published_ms,
                        acknowledged_ms: elapsed_ms(&self.world),
                    });
                }
            }
        }
        None
    }

    /// How often the Lease has changed hands.
    pub fn leader_changes(&self) -> u64 {
        self.world.report.leadership_acquired - 1
    }

    /// Whether another node has been promoted.
    pub fn has_failed_over(&self) -> bool {
        let primary = self.world.primary();
        primary.is_some_and(|primary| primary != self.primary)
    }

    /// Whether the read-write Service points to the recorded view's primary.
    pub fn is_primary_published(&self) -> bool {
        let api = &self.world.api;
        let target = api
            .objects
            .slice
            .as_ref()
            .and_then(|(target, _)| target.as_ref());
        let both = target.zip(api.newest());
        both.is_some_and(|((pod, _), view)| *pod == view.primary.name)
    }

    fn partition_host_from(&mut self, site: usize) {
        self.world.net.set_blocked(LEADER_HOST, site, true);
        self.world.net.set_blocked(site, LEADER_HOST, true);
    }
}
