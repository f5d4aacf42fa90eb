//! Builds the planner's observation from an operator's caches and node streams.

use std::collections::BTreeMap;
use std::mem::discriminant;

use jiff::Timestamp;
use standby_core::Micros;
use standby_operator_core::observe::{HostFacts, NodeFacts, Observation, PodFacts, PvcFacts};

use super::Actor;
use crate::world::World;

/// When the operator first observed each pod, pod deletion and host state.
#[derive(Debug, Default)]
pub struct FirstSeen {
    pods: BTreeMap<String, Micros>,
    deleting: BTreeMap<String, Micros>,
    hosts: BTreeMap<usize, HostFacts>,
}

fn since(seen: &mut BTreeMap<String, Micros>, uid: &str, now: Micros) -> Micros {
    let known = seen.get(uid).copied();
    known.unwrap_or_else(|| *seen.entry(uid.to_owned()).or_insert(now))
}

impl World {
    /// The wall clock, for maintenance windows.
    fn wall(&self) -> Timestamp {
        let micros = i64::try_from(self.now).expect("a run lasts only hours");
        Timestamp::from_microsecond(1_700_000_000_000_000 + micros).expect("valid timestamp")
    }

    /// The facts about every node that has a pod or a PVC, without its stream.
    fn nodes(&self, which: usize, actor: &mut Actor, now: Micros) -> BTreeMap<String, NodeFacts> {
        let cache = &self.operators[which].cache;
        let mut nodes: BTreeMap<String, NodeFacts> = BTreeMap::new();
        for (name, pvc) in cache.pvcs.1.iter() {
            let mut volume_host = HostFacts::Unknown;
            if let Some(host) = pvc.host {
                volume_host = self.host_facts(which, host, &mut actor.seen, now);
            }
            nodes.entry(name.clone()).or_default().pvc = Some(PvcFacts {
                uid: pvc.uid.clone(),
                deleting: pvc.deleting,
                owned: pvc.owned,
                volume: pvc.volume.map(|volume| format!("v{volume}")),
                topology_known: true,
                bound_to_host: pvc.host.map(|host| format!("h{host}")),
                volume_host,
                schedulable_elsewhere: self.has_spare_host(which),
                lost: false,
                requested_bytes: pvc.bytes,
                expandable: Some(true),
                resize_pending_since: None,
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
                facts.host = self.host_facts(which, host, &mut actor.seen, now);
            }
            let zone = |host: usize| format!("z{}", self.hosts.all[host].zone);
            facts.pod = Some(PodFacts {
                ip: pod.ip.map(|ip| format!("10.0.{}.{}", ip / 250, ip % 250)),
                host: pod.host.map(|host| format!("h{host}")),
                zone: pod.host.map(zone),
                finished: pod.finished,
                container: pod.container.clone(),
                deleting_since: pod
                    .deleting
                    .map(|_| since(&mut actor.seen.deleting, &pod.uid, now)),
                ready: pod.container.running.is_some(),
                role_label: pod.role.clone(),
                built_from: pod.built_from.clone(),
                cordoned: pod.host.is_some_and(|host| {
                    let object = cache.hosts.1.get(host);
                    object.is_none_or(|object| object.cordoned || !object.exists)
                }),
                // Simulated pods start as soon as they are scheduled, so these timers never matter.
                host_ready_since: Micros(0),
                sandbox_pending_since: None,
                since: since(&mut actor.seen.pods, &pod.uid, now),
                created_at: None,
                waiting_reason: unplaced.to_owned(),
                pinned_volume: volume,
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

    /// Whether another host has capacity for a pod.
    fn has_spare_host(&self, which: usize) -> bool {
        let cache = &self.operators[which].cache;
        let taken = |host: usize| cache.pods.1.values().any(|pod| pod.host == Some(host));
        let able = |(at, host): (usize, &crate::api::HostObject)| {
            host.exists && host.ready && !host.cordoned && !taken(at)
        };
        cache.hosts.1.iter().enumerate().any(able)
    }

    /// Keeps one stream per pod that has an address. A recreated pod gets a new stream.
    fn dial_pods(&mut self, which: usize, actor: &mut Actor) {
        let pods = self.operators[which].cache.pods.1.clone();
        let target = |name: &String| {
            let pod = pods.get(name)?;
            Some((pod.uid.clone(), pod.ip?))
        };
        let mut ended = Vec::new();
        actor.streams.retain(|name, stream| {
            let stays = target(name).as_ref() == Some(&stream.target);
            if !stays {
                ended.extend(stream.conn);
            }
            stays
        });
        for conn in ended {
            self.stream_ends(which, Some(conn));
        }
        let ping = actor
            .cluster
            .as_ref()
            .map(|cluster| cluster.detection.heartbeat_interval);
        for name in pods.keys() {
            let (Some(target), Some(ping)) = (target(name), ping) else {
                continue;
            };
            if !actor.streams.contains_key(name) {
                actor.new_streams.push((name.clone(), target, ping));
            }
        }
    }

    /// Builds the observation. The caller has taken `actor` out of the operator.
    pub(super) fn observe(&mut self, which: usize, actor: &mut Actor) -> Option<Observation> {
        let now = self.operator_now(which);
        let facts = actor.facts.clone()?;
        let mut nodes = self.nodes(which, actor, now);
        self.dial_pods(which, actor);
        for (name, facts_of_node) in &mut nodes {
            if let Some(stream) = actor.streams.get(name) {
                facts_of_node.stream = stream.state(now, &facts.thresholds);
                facts_of_node.report.clone_from(&stream.report);
            }
        }
        Some(Observation {
            cluster: facts,
            wall: self.wall(),
            losses: self.api.losses.clone(),
            recorded: actor.recorded.clone(),
            nodes,
        })
    }
}
