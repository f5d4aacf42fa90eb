//! Builds the planner's observation from an operator's caches and node streams.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::Ipv4Addr;

use jiff::Timestamp;
use standby_core::Micros;
use standby_operator_core::model::{
    ClusterFacts, HostFacts, Moment, NodeFacts, Observation, PodFacts, PvcFacts,
};

use crate::workload::Workload;
use crate::world::World;

/// The address of the pod with IP number zero.
const POD_NETWORK: u32 = Ipv4Addr::new(10, 0, 0, 0).to_bits();

/// The IP number of an address in an observation.
pub(super) fn ip_number(address: &str) -> u32 {
    let address: Ipv4Addr = address.parse().expect("simulated addresses are IPv4");
    address.to_bits() - POD_NETWORK
}

/// When the operator first observed each pod, pod deletion and host state.
#[derive(Debug, Default)]
pub(super) struct FirstSeen {
    pods: BTreeMap<String, Micros>,
    deleting: BTreeMap<String, Micros>,
    hosts: BTreeMap<usize, HostFacts>,
}

fn since(seen: &mut BTreeMap<String, Micros>, uid: &str, now: Micros) -> Micros {
    let known = seen.get(uid).copied();
    known.unwrap_or_else(|| *seen.entry(uid.to_owned()).or_insert(now))
}

impl<W: Workload> World<W> {
    /// The wall clock, for maintenance windows.
    fn wall(&self) -> Timestamp {
        let micros = i64::try_from(self.now).expect("a run lasts only hours");
        Timestamp::from_microsecond(1_700_000_000_000_000 + micros).expect("valid timestamp")
    }

    /// An operator's monotonic time and the wall clock.
    pub(super) fn operator_moment(&self, which: usize) -> Moment {
        Moment {
            now: self.operator_now(which),
            wall: self.wall(),
        }
    }

    /// The facts about every node that has a pod or a PVC, without its stream.
    fn nodes(
        &self,
        which: usize,
        seen: &mut FirstSeen,
        now: Micros,
    ) -> BTreeMap<String, NodeFacts> {
        let cache = &self.operators[which].cache;
        let mut nodes: BTreeMap<String, NodeFacts> = BTreeMap::new();
        for (name, pvc) in cache.pvcs.1.iter() {
            let mut volume_host = HostFacts::Unknown;
            if let Some(host) = pvc.host {
                volume_host = self.host_facts(which, host, seen, now);
            }
            nodes.entry(name.clone()).or_default().pvc = Some(PvcFacts {
                uid: pvc.uid.clone(),
                deleting: pvc.deleting,
                owned: pvc.owned,
                volume: pvc.volume.map(|volume| format!("v{volume}")),
                topology_known: true,
                bound_to_host: pvc.host.map(|host| format!("h{host}")),
                volume_host,
                schedulable_elsewhere: self.has_spare_host(which, name),
                lost: false,
                requested_bytes: pvc.bytes,
                expandable: Some(true),
                ..PvcFacts::default()
            });
        }
        for (name, pod) in cache.pods.1.iter() {
            let facts = nodes.entry(name.clone()).or_default();
            let volume = facts.pvc.as_ref().and_then(|pvc| pvc.volume.clone());
            let unplaced = if pod.host.is_none() {
                "Unschedulable"
            } else {
                ""
            };
            facts.host = HostFacts::Unknown;
            if let Some(host) = pod.host {
                facts.host = self.host_facts(which, host, seen, now);
            }
            let zone = |host: usize| format!("z{}", self.hosts.all[host].zone);
            facts.pod = Some(PodFacts {
                ip: pod
                    .ip
                    .map(|ip| Ipv4Addr::from_bits(POD_NETWORK + ip).to_string()),
                secondary_ip: None,
                is_left_over: false,
                host: pod.host.map(|host| format!("h{host}")),
                zone: pod.host.map(zone),
                finished: pod.finished,
                container: pod.container.clone(),
                deleting_since: pod
                    .deleting
                    .map(|_| since(&mut seen.deleting, &pod.uid, now)),
                ready: pod.container.running.is_some(),
                role_label: pod.role.clone(),
                built_from: pod.built_from.clone(),
                needs_no_credentials: false,
                image: None,
                skipped_by_drain: false,
                cordoned: pod.host.is_some_and(|host| {
                    let object = cache.hosts.1.get(host);
                    object.is_none_or(|object| object.cordoned || !object.exists)
                }),
                // Simulated pods start as soon as they are scheduled, so these timers never matter.
                host_ready_since: Micros(0),
                unready_since: None,
                sandbox_pending_since: None,
                since: since(&mut seen.pods, &pod.uid, now),
                created_at: None,
                hosts_at_creation: None,
                waiting_reason: unplaced.to_owned(),
                pinned_volume: volume,
                adopted: false,
                uid: pod.uid.clone(),
            });
        }
        nodes
    }

    fn host_facts(
        &self,
        which: usize,
        host: usize,
        seen: &mut FirstSeen,
        now: Micros,
    ) -> HostFacts {
        let found = match self.operators[which].cache.hosts.1.get(host) {
            Some(object) if object.exists && object.ready => HostFacts::Ready,
            Some(object) if object.exists => HostFacts::NotReady(now),
            _ => HostFacts::Gone(now),
        };
        let known = seen.hosts.entry(host).or_insert(found);
        if discriminant(known) != discriminant(&found) {
            *known = found;
        }
        *known
    }

    /// Whether another host has capacity for the pod `name`.
    fn has_spare_host(&self, which: usize, name: &str) -> bool {
        let cache = &self.operators[which].cache;
        let taken = |host: usize| cache.pods.1.values().any(|pod| pod.host == Some(host));
        let able = |(at, host): (usize, &crate::api::HostObject)| {
            host.exists
                && host.ready
                && !host.cordoned
                && !taken(at)
                && self.profile.may_run(name, at)
        };
        cache.hosts.1.iter().enumerate().any(able)
    }

    /// The facts about every node, with those that never take over marked.
    pub(super) fn cached_nodes(
        &self,
        which: usize,
        seen: &mut FirstSeen,
    ) -> BTreeMap<String, NodeFacts> {
        let mut nodes = self.nodes(which, seen, self.operator_now(which));
        for (name, node) in &mut nodes {
            node.never_promoted = self.profile.is_never_promoted(name);
            // The node controller marks the pods of an unreachable host as not ready.
            if let Some(pod) = node.pod.as_mut().filter(|_| node.never_promoted) {
                pod.ready &= node.host == HostFacts::Ready;
            }
        }
        nodes
    }

    /// Starts or stops streams to match `nodes`, and adds their state. Returns the spec's facts.
    pub(super) fn observe_streams(
        &mut self,
        which: usize,
        nodes: &mut BTreeMap<String, NodeFacts>,
    ) -> Option<ClusterFacts> {
        let now = self.operator_now(which);
        self.sync_streams(which, nodes);
        let actor = self.actor(which)?;
        actor.update_facts();
        let facts = actor.facts.clone()?;
        for (name, node) in nodes {
            if let Some(stream) = actor.streams.get(name) {
                node.stream = stream.link.state(now, &facts.thresholds);
                node.report = stream.link.report().cloned();
            }
        }
        Some(facts)
    }

    /// Builds the observation, and starts or stops streams to match the pods.
    pub(super) fn observe(&mut self, which: usize) -> Option<Observation> {
        let wall = self.wall();
        let mut seen = std::mem::take(&mut self.actor(which)?.seen);
        let mut nodes = self.cached_nodes(which, &mut seen);
        self.actor(which)?.seen = seen;
        let facts = self.observe_streams(which, &mut nodes)?;
        let actor = self.actor(which)?;
        let observation = actor.reconciler.observation(facts, nodes, wall);
        Some(Observation {
            // Stands in for the view's annotation and the status, which the simulated API server
            // does not store.
            losses: self.api.losses.clone(),
            recorded_level: 0,
            ..observation
        })
    }
}
