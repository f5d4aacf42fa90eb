//! Hosts and their kubelets. The scheduler and the node controller are in `control_plane`.

mod control_plane;
mod exits;

use std::collections::{BTreeMap, BTreeSet};

use standby_core::NodeId;
use standby_operator_core::model::Container;

use crate::disk::Volume;
use crate::mutant::AnyMutant;
use crate::profile::Profile;
use crate::rng::Rng;
use crate::time::{Clock, MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, Placement, ProcRef, Process, World};

/// The pod termination grace period.
const GRACE_PERIOD: Time = 30 * SECOND;
/// How long a primary waits for a switchover after SIGTERM.
const SWITCHOVER_WAIT: Time = 10 * SECOND;
/// A pod as its kubelet knows it.
#[derive(Clone, Debug)]
pub struct LocalPod {
    pub name: String,
    pub ip: u32,
    /// Its volume, once mounted.
    pub volume: Option<usize>,
    /// The running process of its container.
    pub proc: Option<ProcRef>,
    /// Number of containers started so far.
    pub serial: u32,
    /// The serial number and exit reason of the last container that exited.
    pub last_exit: Option<(u32, String)>,
    /// When the current container started.
    pub started: Time,
    /// Consecutive early exits, which determine the restart backoff.
    pub failures: u32,
    /// The pod is being terminated.
    pub terminating: bool,
    /// A container start is scheduled.
    pub starting: bool,
}

impl LocalPod {
    /// The container status that the kubelet reports for the pod with this UID.
    fn container(&self, uid: &str) -> Container {
        let id = |serial: u32| format!("{uid}-{serial}");
        let mut container = Container::default();
        if let Some((serial, reason)) = &self.last_exit {
            container.terminated = BTreeSet::from([id(*serial)]);
            if self.proc.is_none() {
                container.exited = true;
                container.exit_reason.clone_from(reason);
            }
        }
        if self.proc.is_some() {
            container.running = Some(id(self.serial));
        }
        container
    }
}

/// A Kubernetes Node.
#[derive(Clone, Debug)]
pub struct Host {
    /// The host has power.
    pub up: bool,
    /// The host is permanently gone.
    pub lost: bool,
    pub zone: usize,
    pub clock: Clock,
    /// The kubelet's pods, by UID.
    pub pods: BTreeMap<String, LocalPod>,
    /// When the control plane last received its heartbeat.
    pub last_heartbeat: Time,
    /// A kubelet sync is scheduled.
    pub sync_scheduled: bool,
}

/// All hosts, and the pool of pod IP addresses.
#[derive(Debug)]
pub struct Hosts {
    pub all: Vec<Host>,
    next_ip: u32,
    free_ips: Vec<u32>,
}

impl Hosts {
    pub fn new(profile: &Profile, rng: &mut Rng) -> Self {
        let all = (0..profile.hosts)
            .map(|at| Host {
                up: true,
                lost: false,
                zone: profile
                    .group_at(at)
                    .map_or(at % profile.zones, |group| profile.zones + group),
                clock: draw_clock(profile, rng),
                pods: BTreeMap::new(),
                last_heartbeat: 0,
                sync_scheduled: false,
            })
            .collect();
        Self {
            all,
            next_ip: 10,
            free_ips: Vec::new(),
        }
    }

    /// The running host of the pod that currently has this IP address.
    pub fn of_address(&self, ip: u32) -> Option<usize> {
        self.all
            .iter()
            .position(|host| host.up && host.pods.values().any(|pod| pod.ip == ip))
    }

    fn address(&mut self, rng: &mut Rng) -> u32 {
        // Addresses are reused, sometimes immediately.
        if !self.free_ips.is_empty() && rng.permille(300) {
            let at = rng.index(self.free_ips.len());
            return self.free_ips.swap_remove(at);
        }
        self.next_ip += 1;
        self.next_ip
    }
}

/// Draws a clock within the profile's drift.
pub fn draw_clock(profile: &Profile, rng: &mut Rng) -> Clock {
    let most = profile.max_drift_ppm();
    let ppm = i64::try_from(rng.below(2 * most + 1)).expect("the value fits");
    Clock {
        ppm: ppm - i64::try_from(most).expect("the value fits"),
        base: 3_600 * SECOND + rng.below(1_000 * SECOND),
    }
}

impl<W: Workload> World<W> {
    /// Schedules a kubelet sync unless one is pending.
    pub fn wake_kubelet(&mut self, host: usize, after: Time) {
        let state = &mut self.hosts.all[host];
        if state.up && !state.sync_scheduled {
            state.sync_scheduled = true;
            self.schedule(after, Event::Kubelet(host));
        }
    }

    /// Schedules a sync on every kubelet.
    pub fn pods_changed(&mut self) {
        for host in 0..self.hosts.all.len() {
            let after = self.rng.between(5 * MS, 150 * MS);
            self.wake_kubelet(host, after);
        }
    }

    fn reaches_api(&self, host: usize) -> bool {
        self.hosts.all[host].up && self.api.up && self.net.reaches(host, self.api_site())
    }

    /// Reconciles a host's pods with the API server and reports their status.
    pub(crate) fn kubelet(&mut self, host: usize) {
        self.hosts.all[host].sync_scheduled = false;
        if !self.hosts.all[host].up {
            return;
        }
        if !self.reaches_api(host) {
            if !self.hosts.all[host].pods.is_empty() || self.wanted_on(host) {
                self.wake_kubelet(host, SECOND);
            }
            return;
        }
        self.admit_pods(host);
        self.terminate_deleted_pods(host);
        self.report_pod_statuses(host);
    }

    fn wanted_on(&self, host: usize) -> bool {
        self.api
            .objects
            .pods
            .values()
            .any(|pod| pod.host == Some(host))
    }

    fn admit_pods(&mut self, host: usize) {
        let mut new = Vec::new();
        for (name, pod) in self.api.objects.pods.iter() {
            let known = self.hosts.all[host].pods.contains_key(&pod.uid);
            if pod.host == Some(host) && !known && pod.deleting.is_none() && !pod.finished {
                new.push((name.clone(), pod.uid.clone()));
            }
        }
        for (name, uid) in new {
            let ip = self.hosts.address(&mut self.rng);
            let pod = LocalPod {
                name,
                ip,
                volume: None,
                proc: None,
                serial: 0,
                last_exit: None,
                started: self.now,
                failures: 0,
                terminating: false,
                starting: false,
            };
            self.hosts.all[host].pods.insert(uid.clone(), pod);
            let after = self.rng.between(100 * MS, 1_500 * MS);
            self.schedule_container_start(host, &uid, after);
        }
    }

    /// Restarts the container that uses `volume` without backoff.
    pub fn start_soon(&mut self, volume: usize) {
        for host in 0..self.hosts.all.len() {
            let pods = &self.hosts.all[host].pods;
            let found = pods.iter().find(|(_, pod)| pod.volume == Some(volume));
            let Some(uid) = found.map(|(uid, _)| uid.clone()) else {
                continue;
            };
            if let Some(pod) = self.hosts.all[host].pods.get_mut(&uid) {
                pod.failures = 0;
                pod.starting = false;
            }
            self.schedule_container_start(host, &uid, 700 * MS);
        }
    }

    fn schedule_container_start(&mut self, host: usize, uid: &str, after: Time) {
        let Some(pod) = self.hosts.all[host].pods.get_mut(uid) else {
            return;
        };
        if pod.starting || pod.terminating {
            return;
        }
        pod.starting = true;
        let serial = pod.serial;
        self.schedule(
            after,
            Event::ContainerStarts {
                host,
                uid: uid.to_owned(),
                serial,
            },
        );
    }

    /// Terminates the pods that were deleted, and removes those whose process has exited.
    fn terminate_deleted_pods(&mut self, host: usize) {
        let mut to_terminate = Vec::new();
        let mut finished = Vec::new();
        for (uid, local) in &self.hosts.all[host].pods {
            let object = self
                .api
                .objects
                .pods
                .get(&local.name)
                .filter(|pod| pod.uid == *uid);
            let deleted = object.is_none_or(|pod| pod.deleting.is_some());
            if deleted && !local.terminating {
                to_terminate.push(uid.clone());
            }
            if deleted && local.proc.is_none() && (local.terminating || to_terminate.contains(uid))
            {
                finished.push((uid.clone(), local.name.clone()));
            }
        }
        // Pods that were deleted before this kubelet started them.
        for (name, pod) in self.api.objects.pods.iter() {
            let unknown = !self.hosts.all[host].pods.contains_key(&pod.uid);
            if pod.host == Some(host) && pod.deleting.is_some() && unknown {
                finished.push((pod.uid.clone(), name.clone()));
            }
        }
        for uid in to_terminate {
            self.send_sigterm(host, &uid);
        }
        for (uid, name) in finished {
            if let Some(pod) = self.hosts.all[host].pods.remove(&uid) {
                self.hosts.free_ips.push(pod.ip);
            }
            self.api.remove_pod(&name, &uid);
            self.objects_changed();
        }
    }

    fn send_sigterm(&mut self, host: usize, uid: &str) {
        let limit = self.now + SWITCHOVER_WAIT;
        let Some(pod) = self.hosts.all[host].pods.get_mut(uid) else {
            return;
        };
        pod.terminating = true;
        let Some(proc) = pod.proc else { return };
        self.schedule(
            GRACE_PERIOD,
            Event::PodKilled {
                host,
                uid: uid.to_owned(),
            },
        );
        if let Some(process) = self.proc_mut(proc) {
            process.terminating = Some(limit);
        }
        self.schedule(
            SWITCHOVER_WAIT + MS,
            Event::Node(proc, crate::world::NodeEvent::Exit),
        );
        self.drain_outputs(proc, true);
    }

    /// Sends SIGKILL at the end of the grace period.
    pub(crate) fn kill_pod(&mut self, host: usize, uid: &str) {
        let proc = self.hosts.all[host].pods.get(uid).and_then(|pod| pod.proc);
        if let Some(proc) = proc {
            self.terminate_process(proc, "killed after the grace period");
        }
    }

    /// Reports container statuses to the API server.
    fn report_pod_statuses(&mut self, host: usize) {
        let mut changed = false;
        for (uid, local) in &self.hosts.all[host].pods {
            changed |= self
                .api
                .pod_status(&local.name, uid, local.ip, local.container(uid));
        }
        if changed {
            self.objects_changed();
        }
    }

    /// Starts a container, or retries later if its volume is unavailable.
    pub(crate) fn start_container(&mut self, host: usize, uid: &str, serial: u32) {
        let state = &self.hosts.all[host];
        let Some(pod) = state.pods.get(uid) else {
            return;
        };
        if !state.up || pod.serial != serial || pod.terminating || pod.proc.is_some() {
            if let Some(pod) = self.hosts.all[host].pods.get_mut(uid) {
                pod.starting = false;
            }
            return;
        }
        let name = pod.name.clone();
        let volume = pod.volume.or_else(|| self.volume_for(&name, host));
        let usable = volume.filter(|at| self.usable(*at, host));
        let Some(volume) = usable else {
            // The volume is not attached yet, or another process still uses it.
            let event = Event::ContainerStarts {
                host,
                uid: uid.to_owned(),
                serial,
            };
            self.schedule(SECOND, event);
            return;
        };
        self.start_process(host, uid, volume);
        let after = self.rng.between(10 * MS, 600 * MS);
        self.wake_kubelet(host, after);
    }

    fn usable(&self, volume: usize, host: usize) -> bool {
        let kept = &self.volumes[volume];
        let here = kept.host.is_none_or(|only| only == host);
        let busy = self.running().any(|(_, process)| process.volume == volume);
        here && !busy && !kept.gone
    }

    /// The volume of the PVC `name`, provisioned on first use.
    fn volume_for(&mut self, name: &str, host: usize) -> Option<usize> {
        let pvc = self.api.objects.pvcs.get(name)?;
        if let Some(volume) = pvc.volume {
            return Some(volume);
        }
        let uid = pvc.uid.clone();
        let at = self.volumes.len();
        let bound = self.profile.local_volumes.then_some(host);
        let id = NodeId::new(name, format!("{:016x}", self.rng.draw()));
        self.volumes.push(Volume::new(id, bound));
        self.api.bind_pvc(name, &uid, at, bound);
        self.objects_changed();
        Some(at)
    }

    fn start_process(&mut self, host: usize, uid: &str, volume: usize) {
        self.runs += 1;
        let run = self.runs;
        let clock = self.hosts.all[host].clock;
        let cluster_id = self.profile.cluster_id.clone();
        let now = self.now;
        let mutant = self.mutant.and_then(AnyMutant::for_nodes);
        let pod = self.hosts.all[host]
            .pods
            .get_mut(uid)
            .expect("checked by the caller");
        pod.starting = false;
        pod.volume = Some(volume);
        pod.serial += 1;
        pod.started = now;
        let placement = Placement {
            run,
            pod_uid: uid.to_owned(),
            ip: pod.ip,
            host,
            volume,
            clock,
            never_promoted: self.profile.is_never_promoted(&pod.name),
            leased_reads: self.profile.leases_reads(run),
        };
        let process = Process::start(
            placement,
            &self.volumes[volume],
            &self.workload,
            &cluster_id,
            now,
            mutant,
        );
        let slot = self
            .procs
            .iter()
            .position(Option::is_none)
            .unwrap_or_else(|| {
                self.procs.push(None);
                self.procs.len() - 1
            });
        self.procs[slot] = Some(Box::new(process));
        let proc = ProcRef { slot, run };
        let pod = self.hosts.all[host]
            .pods
            .get_mut(uid)
            .expect("checked above");
        pod.proc = Some(proc);
        let name = pod.name.clone();
        self.note(|| format!("{name} starts as run {run} on host {host}"));
        self.on_process_started(proc);
    }

    /// Replaces a volume with an empty one that has a new identity.
    pub fn replace_volume(&mut self, at: usize) {
        let id = format!("{:016x}", self.rng.draw());
        let volume = &mut self.volumes[at];
        let node = NodeId::new(volume.node.name.clone(), id);
        let peers = volume.durable.peers.clone();
        let host = volume.host;
        let old = std::mem::replace(volume, Volume::new(node, host));
        volume.durable.peers = peers;
        self.history.retired.insert(old.node);
    }
}
