//! Scripted runs in which both operators manage a cluster with one writer. They measure how fast it
//! recovers, and how many views that takes.

#![allow(
    clippy::missing_panics_doc,
    reason = "`Managed::run` reports a panic in any step as a failure"
)]

use std::rc::Rc;

use standby_api::StandbyClusterSpec;
use standby_api::names::{ANNOTATION_RESTART, ANNOTATION_SWITCHOVER};
use standby_api::reasons::Phase;
use standby_core::View;

use crate::disk::Health;
use crate::failure::{Failure, catch};
use crate::profile::Profile;
use crate::rng::Rng;
use crate::time::{MS, SECOND, Time};
use crate::workload::etcd::Etcd;
use crate::world::{ProcRef, Process, World};

/// Time for the cluster to start.
const STARTUP: Time = 8 * SECOND;
/// How long the writer waits for a response before it sends the next write.
const WRITE_TIMEOUT: Time = SECOND;
const RESPONSE_POLL: Time = MS / 4;

/// The shape of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// `spec.instances`.
    pub nodes: usize,
    /// `spec.synchronousStandbys`.
    pub standbys: usize,
    /// The one-way latency between hosts.
    pub distance_ms: u64,
}

/// A cluster under the control of a test. Each node has a host to itself, whose number identifies it.
pub struct Managed {
    world: World<Etcd>,
    /// The epoch before the first step.
    first_epoch: u64,
    acknowledged_at: Time,
    longest_gap: Time,
    /// The writer's delay between a response and its next write.
    pub think_ms: u64,
}

impl Managed {
    /// Starts a healthy cluster and runs `steps` on it.
    pub fn run<T>(
        seed: u64,
        layout: Layout,
        steps: impl FnOnce(&mut Self) -> T,
    ) -> Result<T, Failure> {
        let mut rng = Rng::new(seed);
        let profile = Profile {
            hosts: layout.nodes + 1,
            standbys: layout.standbys,
            distance: layout.distance_ms * MS,
            manual: false,
            local_volumes: true,
            sync: 2 * MS,
            restart_backoff: SECOND,
            watch_lag: 100 * MS,
            starts_hibernated: false,
            faults_during_bootstrap: false,
            ..Profile::scripted(seed, &mut rng, layout.nodes)
        };
        let mut world = World::<Etcd>::new(seed, rng, profile, None);
        world.clients.stopped = true;
        world.verbose = std::env::var_os("SIM_VERBOSE").is_some();
        for operator in &mut world.operators {
            operator.host = layout.nodes;
        }
        catch(seed, || {
            world.start();
            let phase = world.rng.below(SECOND);
            world.run_until(STARTUP + phase);
            let mut cluster = Self {
                acknowledged_at: world.now,
                world,
                first_epoch: 0,
                longest_gap: 0,
                think_ms: 0,
            };
            cluster.write_for(1_000);
            assert!(cluster.is_healthy() && cluster.standbys().len() == layout.standbys);
            cluster.first_epoch = cluster.view().epoch.0;
            steps(&mut cluster)
        })
    }

    /// Sends one write at a time to the primary, and returns how many were acknowledged.
    pub fn write_for(&mut self, millis: u64) -> u64 {
        let world = &mut self.world;
        let end = world.now + millis * MS;
        let at_start = world.report.acknowledged;
        let responses = |world: &World<Etcd>| (world.report.acknowledged, world.report.refused);
        while world.now < end {
            let before = responses(world);
            let timeout = world.now + WRITE_TIMEOUT;
            if let Some(primary) = world.primary() {
                world.write_and_read(primary);
            }
            while responses(world) == before && world.now < timeout {
                world.run_until(world.now + RESPONSE_POLL);
            }
            self.longest_gap = self.longest_gap.max(world.now - self.acknowledged_at);
            if world.report.acknowledged > before.0 {
                self.acknowledged_at = world.now;
            }
            world.run_until(world.now + self.think_ms * MS);
        }
        world.report.acknowledged - at_start
    }

    /// The simulated time.
    pub fn now_ms(&self) -> u64 {
        self.world.now / MS
    }

    /// The longest time without an acknowledged write.
    pub fn longest_gap_ms(&self) -> u64 {
        self.longest_gap / MS
    }

    /// The number of standbys in each view since the first step.
    pub fn new_views(&self) -> Vec<usize> {
        let views = self.world.api.views.values().map(|(view, _)| view);
        let new = views.filter(|view| view.epoch.0 > self.first_epoch);
        new.map(|view| view.synchronous.len()).collect()
    }

    /// Whether the operator has no change of roles in progress.
    pub fn is_healthy(&self) -> bool {
        self.world.phase() == Some(Phase::Healthy)
    }

    /// The primary.
    pub fn primary(&self) -> usize {
        self.nodes(|process| self.view().primary == process.node)[0]
    }

    /// The running standbys.
    pub fn standbys(&self) -> Vec<usize> {
        self.nodes(|process| self.view().synchronous.contains(&process.node))
    }

    /// The running nodes without a role.
    pub fn replicas(&self) -> Vec<usize> {
        self.nodes(|process| !self.view().complete.contains(&process.node))
    }

    /// How many node processes have been started.
    pub fn starts(&self) -> u64 {
        self.world.runs
    }

    /// Adds a random delay with this mean to each sync of a node's disk.
    pub fn slow_down_disk(&mut self, node: usize, mean_ms: u64) {
        let volume = self.process(node).1.volume;
        self.world.volumes[volume].health = Health::Slow(2 * mean_ms * MS);
    }

    /// Makes a node's disk complete no further sync.
    pub fn hang_disk(&mut self, node: usize) {
        let volume = self.process(node).1.volume;
        self.world.volumes[volume].health = Health::Hung;
    }

    /// Drops packets to and from a node's host, and delays the others by up to `jitter_ms`.
    pub fn degrade_links(&mut self, node: usize, loss_percent: u16, jitter_ms: u64) {
        for other in (0..self.world.profile.hosts).filter(|other| *other != node) {
            for (from, to) in [(node, other), (other, node)] {
                self.world.net.set_loss(from, to, loss_percent * 100);
                self.world.net.set_slow(from, to, jitter_ms * MS);
            }
        }
    }

    /// Stops a node's process for a while.
    pub fn pause(&mut self, node: usize, millis: u64) {
        let proc = self.process(node).0;
        let until = self.world.now + millis * MS;
        self.world.proc_mut(proc).expect("it runs").paused_until = until;
    }

    /// Powers off a node's host.
    pub fn power_off(&mut self, node: usize) {
        self.world.power_off(node);
    }

    /// Powers off a node's host and erases its volume.
    pub fn destroy(&mut self, node: usize) {
        let volume = self.process(node).1.volume;
        self.power_off(node);
        self.world.replace_volume(volume);
    }

    /// Crashes the leading operator, which restarts a second later.
    pub fn crash_leader(&mut self) {
        let leader = self.world.leading_operator().expect("an operator leads");
        self.world.kill_operator(leader, Some(SECOND));
    }

    /// Makes the API server refuse every call.
    pub fn stop_api(&mut self) {
        self.world.api.up = false;
    }

    /// Lets the API server answer again, and leaves all other faults in place.
    pub fn start_api(&mut self) {
        self.world.api.up = true;
    }

    /// How often a suspended leader has resumed.
    pub fn resumptions(&self) -> u64 {
        self.world.report.leadership_resumed
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.world.clear_faults();
    }

    /// Edits the spec.
    pub fn change_spec(&mut self, change: impl FnOnce(&mut StandbyClusterSpec)) {
        self.world.change_spec(change);
    }

    /// Requests a switchover.
    pub fn switch_over_to(&mut self, node: usize) {
        let request = format!("{}@{}", self.process(node).1.node.name, self.view().epoch);
        self.world.annotate(ANNOTATION_SWITCHOVER, &request);
    }

    /// Requests a rolling restart of every pod.
    pub fn restart_all(&mut self) {
        let pods = self.world.api.objects.pods.iter();
        let pods: Vec<_> = pods
            .map(|(name, pod)| format!("{name}@{}", pod.uid))
            .collect();
        self.world.annotate(ANNOTATION_RESTART, &pods.join(","));
    }

    /// Cordons a node's host, as a drain does first.
    pub fn cordon(&mut self, node: usize) {
        Rc::make_mut(&mut self.world.api.objects.hosts)[node].cordoned = true;
        self.world.objects_changed();
    }

    /// Deletes a node's pod gracefully.
    pub fn evict(&mut self, node: usize) {
        let (_, process) = self.process(node);
        let name = process.node.name.clone();
        let uid = process.pod_uid.clone();
        self.world.admin_deletes_pod(&name, &uid);
    }

    fn view(&self) -> &View {
        self.world.api.newest().expect("a view is recorded")
    }

    fn nodes(&self, keep: impl Fn(&Process<Etcd>) -> bool) -> Vec<usize> {
        let kept = self.world.running().filter(|(_, process)| keep(process));
        kept.map(|(_, process)| process.host).collect()
    }

    fn process(&self, node: usize) -> (ProcRef, &Process<Etcd>) {
        let found = self
            .world
            .running()
            .find(|(_, process)| process.host == node);
        found.expect("the node runs")
    }
}
