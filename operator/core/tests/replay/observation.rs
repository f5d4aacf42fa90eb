//! Builds the operator's observation of the simulated cluster.

use std::collections::{BTreeMap, BTreeSet};

use standby_core::detect::Loss;
use standby_core::{
    ClusterId, Epoch, FOREIGN_VOLUME_MESSAGE, Index, Micros, NodeId, Position, View,
};
use standby_operator_core::model::{
    Container, HostFacts, LinkState, NodeFacts, NodeReport, NodeRole, Observation, Peer, PodFacts,
    PrimaryLink, PvcFacts, Recorded, StorageReport, Stream,
};

use super::groups::is_member;
use super::{Host, Pod, Process, Pvc, Sim};
use crate::support as fixtures;

impl Sim {
    pub(super) fn observe(&self) -> Observation {
        let mut nodes: BTreeMap<String, NodeFacts> = BTreeMap::new();
        for (name, pvc) in &self.pvcs {
            let facts = nodes.entry(name.clone()).or_default();
            facts.pvc = Some(self.pvc_facts(pvc));
            facts.pvc_created_for_cluster = pvc.incarnation == self.incarnation;
        }
        for (name, pod) in &self.pods {
            let facts = nodes.entry(name.clone()).or_default();
            facts.host = pod
                .host
                .as_ref()
                .map_or(HostFacts::Unknown, |host| host_facts(self.hosts[host]));
            facts.pod = Some(self.pod_facts(name, pod));
            let process = self
                .process(name)
                .filter(|_| !self.partitioned.contains(name));
            facts.stream = match (process, &pod.host) {
                (Some(_), _) => Stream::Alive,
                (None, Some(_)) => Stream::Lost(Loss::Refused),
                (None, None) => Stream::None,
            };
            facts.report = process.map(|process| self.report(name, pod, process));
        }
        self.observe_feed(&mut nodes);
        Observation {
            cluster: self.cluster.clone(),
            recorded: self
                .recorded
                .clone()
                .map_or(Recorded::Absent, Recorded::View),
            nodes,
            losses: Vec::new(),
            recorded_level: 0,
            replicas: BTreeMap::new(),
            wall: jiff::Timestamp::UNIX_EPOCH,
        }
        .with_replicas_apart()
    }

    fn pvc_facts(&self, pvc: &Pvc) -> PvcFacts {
        let volume = pvc
            .volume
            .as_ref()
            .and_then(|volume| self.volumes.get(volume));
        let bound = volume.and_then(|volume| volume.host.clone());
        PvcFacts {
            uid: pvc.uid.clone(),
            deleting: pvc.deleting,
            owned: pvc.owned,
            volume: None,
            topology_known: true,
            volume_host: bound
                .as_ref()
                .map_or(HostFacts::Unknown, |host| host_facts(self.hosts[host])),
            schedulable_elsewhere: self.free_host().is_some(),
            bound_to_host: bound,
            lost: pvc.lost,
            requested_bytes: pvc.bytes,
            capacity_bytes: volume.map_or(0, |_| pvc.bytes),
            class: pvc.class.clone(),
            created_for_class: pvc.class.clone(),
            class_unrecorded: false,
            expandable: Some(true),
            resize_pending_since: None,
        }
    }

    fn pod_facts(&self, name: &str, pod: &Pod) -> PodFacts {
        let runs = self.process(name).is_some();
        PodFacts {
            uid: pod.uid.clone(),
            ip: pod.host.as_ref().map(|_| format!("10.0.{}", pod.uid)),
            host: pod.host.clone(),
            container: self.container(name, pod),
            deleting_since: pod.deleting,
            ready: runs && self.follows_or_leads(name),
            built_from: Some(pod.built_from.clone()),
            cordoned: pod
                .host
                .as_ref()
                .is_some_and(|h| self.hosts[h] == Host::Cordoned),
            since: pod.since,
            waiting_reason: if self.broken.contains(&pod.built_from) {
                "ImagePullBackOff".into()
            } else {
                String::new()
            },
            ..PodFacts::default()
        }
    }

    /// The container status that the kubelet last reported. It is stale if the host is down.
    fn container(&self, name: &str, pod: &Pod) -> Container {
        let (Some(host), Some(run)) = (&pod.host, pod.last_run) else {
            return Container::default();
        };
        let id = format!("c-{run}");
        let down = matches!(self.hosts[host], Host::Down(_) | Host::Gone(_));
        if down || pod.exit_unreported || pod.process.is_some() {
            return Container {
                running: Some(id),
                ..Container::default()
            };
        }
        Container {
            terminated: [id].into(),
            exited: true,
            exit_reason: "Error, exit code 137".into(),
            termination_message: if self.refuses_to_start(name) {
                format!("--cluster-id: {FOREIGN_VOLUME_MESSAGE} another, not c0ffee")
            } else {
                String::new()
            },
            ..Container::default()
        }
    }

    fn report(&self, name: &str, pod: &Pod, process: &Process) -> NodeReport {
        let node = self.id(name).expect("a running node has a volume");
        let disk = self.disk(name).expect("a running node has a volume");
        let view = disk.adopted.as_ref();
        let role = self.role(name);
        let serves = role == NodeRole::Primary && view.is_some_and(View::can_acknowledge);
        let link = view
            .filter(|_| role == NodeRole::Follower)
            .map(|view| PrimaryLink {
                state: self.link_state(&view.primary, &node),
                ..PrimaryLink::default()
            });
        let leads = matches!(role, NodeRole::Primary | NodeRole::SteppedDown);
        NodeReport {
            pod_uid: pod.uid.clone(),
            cluster_id: ClusterId(disk.cluster.clone()),
            run: format!("run-{}", process.run),
            role,
            last: Position::new(
                view.map_or(Epoch(1), |view| view.epoch),
                Index(disk.entries),
            ),
            durable: Index(disk.entries),
            serving: serves,
            drained: role == NodeRole::SteppedDown
                && view.is_some_and(|v| v.synchronous.iter().all(|n| self.linked(&node, n))),
            wants_switchover: pod.deleting.is_some() && role == NodeRole::Primary,
            peers: if leads { self.peers(&node) } else { Vec::new() },
            link,
            refusal: if disk.refused {
                "its state is unreadable".into()
            } else {
                String::new()
            },
            disk_total_bytes: self.pvcs[name].bytes,
            disk_free_bytes: self.pvcs[name].bytes - disk.used_bytes,
            storage: StorageReport {
                data_bytes: disk.used_bytes,
                scrub: Some(disk.scrub.clone()),
                ..StorageReport::default()
            },
            node,
            ..fixtures::report(1, view)
        }
    }

    fn link_state(&self, primary: &NodeId, follower: &NodeId) -> LinkState {
        if self.process(&primary.name).is_none() {
            LinkState::Refused
        } else if self.linked(primary, follower) && self.role(&primary.name) == NodeRole::Primary {
            LinkState::Up
        } else {
            LinkState::NotPrimary
        }
    }

    fn peers(&self, primary: &NodeId) -> Vec<Peer> {
        let process = self.process(&primary.name).expect("the node is primary");
        let waited = self.waits_for(primary);
        self.pvcs
            .keys()
            .filter_map(|name| self.id(name))
            .filter(|node| node != primary && !is_member(&node.name))
            .map(|node| Peer {
                silent: self
                    .muted
                    .get(&node.name)
                    .map_or(Micros(0), |at| self.now.since(*at)),
                phi: if self.muted.contains_key(&node.name) {
                    40.0
                } else {
                    0.0
                },
                connected: self.linked(primary, &node),
                awaited: waited.contains(&node),
                complete: process.completed.contains(&node),
                node,
                ..fixtures::peer(1)
            })
            .collect()
    }

    pub(super) fn waits_for(&self, primary: &NodeId) -> BTreeSet<NodeId> {
        let process = self.process(&primary.name).expect("the node is primary");
        let view = self
            .disk(&primary.name)
            .and_then(|disk| disk.adopted.as_ref());
        let view = view.expect("the node is primary");
        view.synchronous.union(&process.awaited).cloned().collect()
    }
}

fn host_facts(host: Host) -> HostFacts {
    match host {
        Host::Ready | Host::Cordoned => HostFacts::Ready,
        Host::Down(since) => HostFacts::NotReady(since),
        Host::Gone(since) => HostFacts::Gone(since),
    }
}
