//! Builds the operator's observation of the simulated cluster.

use std::collections::BTreeMap;

use standby_core::detect::Loss;
use standby_core::{ClusterId, Epoch, Index, Micros, NodeId, Position, View};
use standby_operator_core::model::{
    Container, CpuPressure, HostFacts, LinkState, NodeFacts, NodeReport, NodeRole, Observation,
    Peer, PodFacts, Pressure, PrimaryLink, PvcFacts, StorageReport, Stream, UsersReport,
    WriteStall, cluster_facts,
};
use standby_operator_core::reconciler::UserList;

use super::{Host, Pod, Pvc, Sim};
use crate::support::{self as fixtures, SILENT};

impl Sim {
    pub fn observe(&self) -> Observation {
        let mut nodes = BTreeMap::new();
        for name in self.pvcs.keys().chain(self.pods.keys()) {
            let entry = nodes.entry(name.clone());
            entry.or_insert_with(|| self.node_facts(name));
        }
        self.observe_with(nodes)
    }

    /// Completes the facts that the operator has derived from the objects of the `nodes`.
    pub(super) fn observe_with(&self, mut nodes: BTreeMap<String, NodeFacts>) -> Observation {
        for (name, facts) in &mut nodes {
            self.add_stream(name, facts);
        }
        let mut cluster = cluster_facts(self.spec(), &self.resource);
        let groups = cluster.groups.iter_mut().map(|group| &mut group.desired);
        for desired in groups.chain([&mut cluster.desired]) {
            let class = desired.storage_class.as_ref();
            desired.storage_class_exists = class.map(|class| !self.missing_classes.contains(class));
        }
        if let Some(relay) = &mut cluster.relay {
            relay.hosts = self.relay_hosts;
        }
        cluster.start.observe(&self.backups.pods);
        let wall = self.operator.moment().wall;
        let mut observation = self.operator.reconciler.observation(cluster, nodes, wall);
        self.balance
            .inform(&self.spec().namespace, &mut observation, self.now());
        observation
    }

    /// Keeps the reports of `observation`, as the operator's link to each pod does.
    pub(super) fn remember_reports(&mut self, observation: &Observation) {
        let nodes = observation.nodes.iter().chain(&observation.replicas);
        let reports = nodes.filter_map(|(name, facts)| Some((name.clone(), facts.report.clone()?)));
        self.last_reports = reports.collect();
    }

    fn node_facts(&self, name: &str) -> NodeFacts {
        let pod = self.pods.get(name);
        let pvc = self.pvcs.get(name);
        let host = pod.and_then(|pod| pod.host.as_ref());
        NodeFacts {
            pod: pod.map(|pod| self.pod_facts(name, pod)),
            pvc: pvc.map(|pvc| self.pvc_facts(name, pvc)),
            pvc_created_for_cluster: pvc.is_some_and(|pvc| pvc.created_for == self.spec().uid),
            never_promoted: self.is_subscriber(name),
            host: self.host_facts(host),
            ..NodeFacts::default()
        }
    }

    fn add_stream(&self, name: &str, facts: &mut NodeFacts) {
        let pod = self.pods.get(name);
        let report = self.report(name);
        let last_report = self.last_reports.get(name);
        let last_report =
            last_report.filter(|report| pod.is_some_and(|pod| pod.uid == report.pod_uid));
        facts.stream = match (&report, pod.and_then(|pod| pod.host.as_ref())) {
            (Some(_), _) => Stream::Alive,
            (None, Some(_)) => Stream::Lost(Loss::Refused),
            (None, None) => Stream::None,
        };
        facts.report = report.or_else(|| last_report.cloned());
        // A group is far away, so its partition also cuts its hosts off from the API server.
        if facts.never_promoted && self.partitioned.contains(name) {
            facts.stream = SILENT;
            facts.host = HostFacts::NotReady(Micros(0));
        }
    }

    fn host_facts(&self, host: Option<&String>) -> HostFacts {
        match host.map(|host| self.hosts[host]) {
            None => HostFacts::Unknown,
            Some(Host::Ready | Host::Cordoned | Host::Expiring) => HostFacts::Ready,
            Some(Host::Down(since)) => HostFacts::NotReady(since),
            Some(Host::Gone(since)) => HostFacts::Gone(since),
        }
    }

    fn pvc_facts(&self, name: &str, pvc: &Pvc) -> PvcFacts {
        let volume = self.volume(name);
        let home = volume.and_then(|volume| volume.host.as_ref());
        PvcFacts {
            uid: pvc.uid.clone(),
            deleting: pvc.deleting,
            owned: pvc.owned,
            topology_known: true,
            bound_to_host: home.cloned(),
            volume_host: self.host_facts(home),
            on_cloud_host: self.in_cloud && home.is_some(),
            host_expiring_since: home
                .filter(|host| self.hosts[*host] == Host::Expiring)
                .map(|_| self.pods.get(name).map_or(self.now(), |pod| pod.since)),
            schedulable_elsewhere: self.free_host().is_some(),
            eligible_hosts: self.eligible_hosts(name).unwrap_or(0),
            hosts_at_creation: pvc.hosts_at_creation,
            created_at: pvc.created_at,
            lost: pvc.lost,
            volume_host_cordoned: home
                .is_some_and(|host| matches!(self.hosts[host], Host::Cordoned | Host::Expiring)),
            requested_bytes: pvc.bytes,
            capacity_bytes: volume.map_or(0, |_| self.file_system_bytes(name)),
            resize_pending_since: pvc.pending_resize.map(|(_, since)| since),
            class: pvc.class.clone(),
            created_for_class: pvc.class.clone(),
            expandable: Some(self.allows_expansion),
            ..PvcFacts::default()
        }
    }

    fn pod_facts(&self, name: &str, pod: &Pod) -> PodFacts {
        let host = pod.host.as_ref();
        let ready_since = host.filter(|_| !self.is_host_down(pod)).map(|host| {
            let recovered_at = self.recovered_at.get(host).copied();
            pod.scheduled_at.max(recovered_at.unwrap_or(Micros(0)))
        });
        PodFacts {
            uid: pod.uid.clone(),
            ip: host.map(|_| pod.ip.clone()),
            host: host.cloned(),
            zone: host.and_then(|host| self.zones.get(host)).cloned(),
            cordoned: host.is_some_and(|host| !self.is_host_down(pod) && !self.accepts(host, pod)),
            host_ready_since: ready_since.unwrap_or(Micros(0)),
            sandbox_pending_since: ready_since.filter(|_| self.lacks_secret(pod)),
            container: self.container(name, pod),
            deleting_since: pod.deleting_since,
            ready: self.follows_or_leads(name),
            role_label: pod.role_label.clone(),
            built_from: Some(pod.built_from.clone()),
            needs_no_credentials: pod.needs_no_credentials(),
            image: Some(pod.image.clone()),
            since: pod.since,
            created_at: pod.created_at,
            hosts_at_creation: pod.hosts_at_creation,
            waiting_reason: if let Some(why) = pod.unschedulable {
                format!(
                    "Unschedulable: 0/{} nodes are available: {why}",
                    self.hosts.len()
                )
            } else if host.is_some() && !self.lacks_secret(pod) && self.cannot_pull(name) {
                "ImagePullBackOff".into()
            } else {
                String::new()
            },
            ..PodFacts::default()
        }
    }

    /// The container status that the kubelet last reported. It is stale if the host is down.
    fn container(&self, name: &str, pod: &Pod) -> Container {
        let Some(run) = pod.last_run else {
            return Container::default();
        };
        let id = format!("c-{run}");
        if self.is_host_down(pod) || pod.exit_unreported || pod.process.is_some() {
            return Container {
                running: Some(id),
                ..Container::default()
            };
        }
        Container {
            terminated: [id].into(),
            exited: true,
            exit_reason: "Error, exit code 137".into(),
            termination_message: self.volume_refusal(name).unwrap_or_default(),
            ..Container::default()
        }
    }

    /// The node's report, if the operator reaches it.
    fn report(&self, name: &str) -> Option<NodeReport> {
        let disk = self.reachable_disk(name)?;
        let process = self.process(name)?;
        let node = self.id(name)?;
        let pod = &self.pods[name];
        let view = disk.adopted.as_ref();
        let role = self.role(name);
        let leads = matches!(role, NodeRole::Primary | NodeRole::SteppedDown);
        let follows = role == NodeRole::Follower && !pod.never_promoted;
        let is_linked = |standby| self.linked(&node, standby);
        let index = Index(disk.log.len() as u64);
        let disk_bytes = self.file_system_bytes(name);
        let is_applied = process.users == self.users.clone().map(UserList::Exactly);
        let applied_users = self.users.as_ref().filter(|_| is_applied);
        Some(NodeReport {
            at: self.now(),
            pod_uid: pod.uid.clone(),
            cluster_id: ClusterId(disk.cluster.clone()),
            run: process.run_id(),
            role,
            // The entry that opens the adopted epoch takes no index here.
            last: Position::new(disk.epoch().max(Epoch(1)), index),
            durable: index,
            commit: index,
            applied: index,
            serving: role == NodeRole::Primary && view.is_some_and(View::can_acknowledge),
            drained: role == NodeRole::SteppedDown
                && view.is_some_and(|view| view.synchronous.iter().all(is_linked)),
            wants_switchover: pod.deleting_since.is_some() && role == NodeRole::Primary,
            peers: if leads {
                self.peers(&node, index)
            } else {
                Vec::new()
            },
            link: (view.filter(|_| follows)).map(|view| self.link(&view.primary, &node)),
            stall: self.stall(&node).filter(|_| role == NodeRole::Primary),
            refusal: if disk.refused {
                "its state is unreadable".into()
            } else {
                String::new()
            },
            disk_total_bytes: disk_bytes,
            disk_free_bytes: disk_bytes.saturating_sub(disk.used_bytes + self.store.disk),
            disk_full: self.is_disk_full(name),
            quota_reached: self.is_quota_reached(name),
            memory_full: self.exhausted_memory_limit(name),
            pressure: Pressure {
                cpu: self.is_throttled.then(|| CpuPressure {
                    limit: Some(100),
                    throttled_for: if leads { self.now() } else { Micros(0) },
                    ..CpuPressure::default()
                }),
                ..Pressure::default()
            },
            storage: StorageReport {
                data_bytes: disk.used_bytes + self.store.data,
                quota_used_percent: match pod.etcd_quota {
                    Some(_) => 0,
                    None => u32::try_from(self.store.data * 100 / self.quota_bytes(name)).ok()?,
                },
                tenant_full: self.is_tenant_full(name),
                tenant_lacks_memory: self.tenant_lacks_memory(name),
                memory_needed_bytes: self.store.memory,
                memory_limit_bytes: pod.memory_limit,
                scrub: Some(disk.scrub.clone()),
                users: Some(UsersReport {
                    applied: applied_users.map_or(0, |users| users.id),
                    checks_credentials: pod.image != "node:0.10.0",
                    ..UsersReport::default()
                }),
                ..StorageReport::default()
            },
            last_write_ms: Some(1_000 * index.0),
            level_max: 5,
            feed: process.feed.clone(),
            node: node.clone(),
            ..fixtures::report(1, view)
        })
    }

    /// The full followers that the node's writes wait for.
    fn stall(&self, primary: &NodeId) -> Option<WriteStall> {
        let since = self.process(&primary.name)?.blocked_since?;
        let mut nodes = Vec::from_iter(self.awaited_by(&primary.name));
        nodes.retain(|node| {
            self.linked(primary, node) && self.cannot_append(&primary.name, &node.name)
        });
        (!nodes.is_empty()).then(|| WriteStall {
            waiting: self.now().since(since),
            local_disk: false,
            nodes,
        })
    }

    fn link(&self, primary: &NodeId, follower: &NodeId) -> PrimaryLink {
        if self.are_separated(&primary.name, &follower.name) {
            return PrimaryLink {
                state: LinkState::Silent,
                silent: Micros::from_millis(5_000),
                phi: 40.0,
                ..PrimaryLink::default()
            };
        }
        PrimaryLink {
            state: self.link_state(primary, follower),
            ..PrimaryLink::default()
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

    /// The followers of a primary whose log ends at `last`. Each counts as caught up unless its disk is full.
    fn peers(&self, primary: &NodeId, last: Index) -> Vec<Peer> {
        let process = self.process(&primary.name).expect("the node is primary");
        let awaited = self.awaited_by(&primary.name);
        let peer = |node: NodeId| {
            let muted_since = self.muted.get(&node.name);
            Peer {
                durable: match self.volume(&node.name) {
                    Some(volume) if self.is_disk_full(&node.name) => {
                        last.min(Index(volume.log.len() as u64))
                    }
                    _ => last,
                },
                silent: muted_since.map_or(Micros(0), |since| self.now().since(*since)),
                phi: muted_since.map_or(0.0, |_| 40.0),
                connected: self.linked(primary, &node),
                awaited: awaited.contains(&node),
                complete: process.in_sync.contains(&node),
                node,
                ..fixtures::peer(1)
            }
        };
        let nodes = self.pvcs.keys().filter_map(|name| self.id(name));
        let followers = nodes.filter(|node| node != primary && !self.is_subscriber(&node.name));
        followers.map(peer).collect()
    }
}
