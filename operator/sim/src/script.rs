//! Scripted runs, for timings that random faults rarely produce. No operator runs: the script
//! records views, pushes them and injects faults itself. The nodes, the API server and the
//! invariants are the same as in a random run.

#![allow(
    clippy::missing_panics_doc,
    reason = "`Script::run` reports a panic in any step as a failure"
)]

use std::collections::BTreeSet;

use standby_api::StandbyViewSpec;
use standby_core::replica::Mutant;
use standby_core::{ClusterId, NodeId, View};

use crate::api::{ApiRequest, Response, ViewWrite};
use crate::disk::Durable;
use crate::failure::{Failure, catch};
use crate::invariants::Invariant;
use crate::mutant::AnyMutant;
use crate::profile::Profile;
use crate::rng::Rng;
use crate::time::{MS, SECOND, Time};
use crate::workload::etcd::Etcd;
use crate::workload::{Exit, Workload};
use crate::world::{ProcRef, Process, Push, World};

/// Time for all pods to be scheduled and started.
const POD_STARTUP: Time = 3 * SECOND;
/// Longer than a read lease, so that no grant from the cluster's startup remains.
const SETTLE_MS: u64 = 600;
/// How long a pending standby may take to catch up.
const CATCH_UP_MS: u64 = 1_500;
/// How long forwarded requests may stay unanswered after the faults end. Clients time out after 5 s.
const ANSWERED_MS: u64 = 3_000;

/// A copy of a node's volume.
pub struct Backup {
    node: usize,
    content: Durable<<Etcd as Workload>::Image>,
}

/// A cluster under the control of a test. Nodes are numbered from 0, and node `n` runs on host `n`.
pub struct Script {
    world: World<Etcd>,
}

impl Script {
    /// Starts `nodes` nodes with `reads: Leased` and without a view, and runs `steps` on them.
    pub fn run(
        seed: u64,
        mutant: Option<Mutant>,
        nodes: usize,
        steps: impl FnOnce(&mut Self),
    ) -> Result<(), Failure> {
        let mut rng = Rng::new(seed);
        let profile = Profile {
            leasing_runs: u64::MAX,
            ..Profile::scripted(seed, &mut rng, nodes)
        };
        let mut world = World::<Etcd>::new(seed, rng, profile, mutant.map(AnyMutant::Node));
        world.clients.stopped = true;
        catch(seed, || {
            for name in (0..nodes).map(pod_name) {
                world.apply_as_admin(ApiRequest::CreatePvc(name.clone(), false, 1 << 30));
                world.apply_as_admin(ApiRequest::CreatePod(name, String::new()));
            }
            world.run_until(POD_STARTUP);
            steps(&mut Self { world });
        })
    }

    /// Makes node 0 the primary and node 1 its standby. Only `members` receive these views.
    pub fn bootstrap(&mut self, members: &[usize]) {
        let cluster = ClusterId(self.world.profile.cluster_id.clone());
        let first = View::first(cluster, self.id(0)).led_by(&self.run_id(0));
        self.record(&first);
        self.push(&first, members);
        self.set_standby(1, members);
        self.advance(SETTLE_MS);
    }

    /// Advances time. Every millisecond, each running node receives a write, and each node that
    /// confirms its reads or holds a lease also a read.
    pub fn advance(&mut self, millis: u64) {
        for _ in 0..millis {
            let running: Vec<ProcRef> = self.world.running().map(|(proc, _)| proc).collect();
            for proc in running {
                self.world.write_and_read(proc);
            }
            self.world.run_until(self.world.now + MS);
        }
    }

    /// Restarts `nodes` with `reads: Confirmed`, which every later restart gets too.
    pub fn confirm_reads(&mut self, nodes: &[usize]) {
        self.world.profile.leasing_runs &= (2 << self.world.runs) - 1;
        for node in nodes {
            self.restart(*node);
        }
    }

    /// Makes every node forward its writes and reads from now on.
    pub fn forward_requests(&mut self) {
        // Refusals of earlier requests are still in transit.
        self.world.run_until(self.world.now + SETTLE_MS * MS);
        self.world.report.refused = 0;
        self.world.profile.forwarding = true;
    }

    /// Stops sending requests, and fails the run unless every forwarded one succeeds.
    pub fn expect_all_answered(&mut self) {
        self.world.run_until(self.world.now + ANSWERED_MS * MS);
        let report = &self.world.report;
        let pending = self.world.forwarded_requests_pending();
        let failed = report.refused + report.timed_out;
        let message = format!("{failed} requests failed, and {pending} are pending");
        let holds = failed == 0 && pending == 0 && report.forwarded > 0;
        self.check(Invariant::Liveness, holds, &message);
    }

    /// A number in `0..end`, determined by the seed.
    pub fn random(&mut self, end: usize) -> usize {
        self.world.rng.index(end)
    }

    /// The identity of a node's current volume.
    pub fn id(&self, node: usize) -> NodeId {
        self.world.volumes[self.volume(node)].node.clone()
    }

    /// The recorded view.
    pub fn view(&self) -> View {
        self.world.api.recorded().expect("the script bootstrapped")
    }

    /// Records a view in the API server, without pushing it to any node.
    pub fn record(&mut self, view: &View) {
        let stored = self.world.api.objects.view.as_ref();
        let version = stored.map(|object| object.version);
        let write = ViewWrite {
            spec: StandbyViewSpec::from(view),
            annotations: None,
            losses: Vec::new(),
            is_switchover: false,
        };
        let request = ApiRequest::WriteView(version, Box::new(write));
        let response = self.world.apply_as_admin(request);
        assert!(
            matches!(response, Response::Written(_)),
            "cannot record {view}: {response:?}"
        );
    }

    /// Pushes a view, recorded or not, to the running nodes among `to`.
    pub fn push(&mut self, view: &View, to: &[usize]) {
        let push = self.push_of(view);
        self.deliver(&push, to);
    }

    /// Makes `node` a pending standby of the primary. Returns whether it caught up in time.
    pub fn await_standby(&mut self, node: usize) -> bool {
        let view = self.view();
        let id = self.id(node);
        let Some(primary) = self.world.primary() else {
            return false;
        };
        let push = Push {
            await_nodes: BTreeSet::from([id.clone()]),
            ..self.push_of(&view)
        };
        self.world.apply_push(primary, &push);
        (0..CATCH_UP_MS).any(|_| {
            self.advance(1);
            self.world.proc(primary).is_some_and(|process| {
                let status = process.replica.status(process.clock.at(self.world.now));
                let mut peers = status.peers.iter();
                peers.any(|peer| peer.node == id && peer.complete)
            })
        })
    }

    /// Waits until `node` is in sync, records it as the only standby, and pushes that view to `to`.
    pub fn set_standby(&mut self, node: usize, to: &[usize]) {
        assert!(self.await_standby(node), "node {node} did not catch up");
        let standbys = BTreeSet::from([self.id(node)]);
        let next = self.view().with_synchronous(standbys);
        self.record(&next);
        self.push(&next, to);
    }

    /// Records `node` as the primary and pushes that view to `to`.
    pub fn promote(&mut self, node: usize, to: &[usize]) {
        let push = self.record_promotion(node);
        self.deliver(&push, to);
    }

    /// Like [`Self::promote`], and also declares that the previous primary has stopped (V5).
    pub fn promote_with_stop_proof(&mut self, node: usize, to: &[usize]) {
        let push = Push {
            previous_stopped: true,
            ..self.record_promotion(node)
        };
        self.deliver(&push, to);
    }

    /// Partitions two nodes from each other.
    pub fn partition(&mut self, one: usize, other: usize) {
        self.world.net.set_blocked(one, other, true);
        self.world.net.set_blocked(other, one, true);
    }

    /// Partitions a node from all others. Clients still reach it.
    pub fn isolate(&mut self, node: usize) {
        for other in 0..self.world.profile.hosts {
            self.partition(node, other);
        }
    }

    /// Ends all partitions.
    pub fn heal(&mut self) {
        self.world.net.heal();
    }

    /// Crashes a node, which stays down until [`Self::restart`].
    pub fn kill(&mut self, node: usize) {
        if let Some((proc, _)) = self.process(node) {
            self.world
                .terminate_until_started(proc, "killed by the script");
        }
    }

    /// Crashes a node if it is running, and starts it again at once.
    pub fn restart(&mut self, node: usize) {
        self.kill(node);
        let pods = &self.world.hosts.all[node].pods;
        let (uid, pod) = pods.first_key_value().expect("every host has a pod");
        let uid = uid.clone();
        let serial = pod.serial;
        self.world.start_container(node, &uid, serial);
    }

    /// Persists a node's applied state, so that it knows what was committed after a restart.
    pub fn checkpoint(&mut self, node: usize) {
        let (proc, _) = self.process(node).expect("the node is running");
        self.world.persist_applied_state(proc, Exit::KeepsPageCache);
    }

    /// Copies a node's volume.
    pub fn back_up(&self, node: usize) -> Backup {
        let content = self.world.volumes[self.volume(node)].durable.clone();
        Backup { node, content }
    }

    /// Crashes the node that `backup` was taken from, and restarts it on the backup.
    pub fn roll_back(&mut self, backup: Backup) {
        self.kill(backup.node);
        let index = self.volume(backup.node);
        let volume = &mut self.world.volumes[index];
        volume.durable = backup.content;
        volume.lost_entries = true;
        self.restart(backup.node);
    }

    /// Advances time, and returns how many writes were acknowledged meanwhile.
    pub fn count_writes(&mut self, millis: u64) -> u64 {
        let before = self.world.report.acknowledged;
        self.advance(millis);
        self.world.report.acknowledged - before
    }

    /// Number of volumes that their nodes have discarded.
    pub fn discarded_volumes(&self) -> u64 {
        self.world.report.discards
    }

    /// Fails the run with a violation of `invariant` unless `holds`.
    pub fn check(&self, invariant: Invariant, holds: bool, message: &str) {
        if !holds {
            self.world.violated(invariant, message.to_owned());
        }
    }

    fn process(&self, node: usize) -> Option<(ProcRef, &Process<Etcd>)> {
        let mut running = self.world.running();
        running.find(|(_, process)| process.host == node)
    }

    fn run_id(&self, node: usize) -> String {
        let (proc, _) = self.process(node).expect("the node is running");
        proc.run.to_string()
    }

    fn volume(&self, node: usize) -> usize {
        let pvc = &self.world.api.objects.pvcs[&pod_name(node)];
        pvc.volume.expect("every PVC is bound")
    }

    fn record_promotion(&mut self, node: usize) -> Push {
        let next = self.view().promote(self.id(node));
        let next = next.led_by(&self.run_id(node));
        self.record(&next);
        self.push_of(&next)
    }

    fn push_of(&self, view: &View) -> Push {
        let hosts = self.world.hosts.all.iter();
        let pods = hosts.flat_map(|host| host.pods.values());
        Push {
            view: Some(view.clone()),
            await_nodes: BTreeSet::new(),
            previous_stopped: false,
            peers: pods.map(|pod| (pod.name.clone(), pod.ip)).collect(),
            feed: None,
        }
    }

    fn deliver(&mut self, push: &Push, to: &[usize]) {
        for node in to {
            if let Some((proc, _)) = self.process(*node) {
                self.world.apply_push(proc, push);
            }
        }
    }
}

/// The scheduler binds pods in name order to the emptiest host, which puts `db-n` on host `n`.
fn pod_name(node: usize) -> String {
    format!("db-{node}")
}
