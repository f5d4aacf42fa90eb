//! Runs the operator's real planner and status code on a described cluster, so that the fixtures
//! contain only statuses that the operator can write.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use standby_api::{DataLoss, StandbyCluster};
use standby_core::detect::Loss;
use standby_core::{ClusterId, Epoch, Index, Micros, NodeId, Position, View};
use standby_operator_core::model::{
    Container, FeedReport, HostFacts, LinkState, Moment, NodeFacts, NodeReport, NodeRole,
    Observation, Peer, PodFacts, Pressure, PrimaryLink, PvcFacts, Recorded, StorageReport, Stream,
    cluster_facts, role_in,
};
use standby_operator_core::plan::plan;
use standby_operator_core::spec::validate::{Settings, validate};
use standby_operator_core::status::status;
use standby_operator_core::tracker::Tracker;

const NODES: [&str; 3] = ["db-1", "db-2", "db-3"];
/// The last log index of the in-sync nodes. The replica is two entries behind.
const LAST_INDEX: u64 = 120_433;

/// A three-node cluster and the operator that reconciles it.
pub struct Operator {
    pub cluster: StandbyCluster,
    pub losses: Vec<DataLoss>,
    /// Nodes whose container has terminated.
    pub crashed: BTreeSet<&'static str>,
    /// Whether every pod has been deleted.
    pub pods_deleted: bool,
    view: View,
    tracker: Tracker,
    moment: Moment,
}

fn node_id(name: &str) -> NodeId {
    NodeId::new(name, format!("{:0>16}", serial(name)))
}

fn serial(name: &str) -> &str {
    name.trim_start_matches("db-")
}

impl Operator {
    /// Starts in epoch 5, with `db-1` as the primary and `db-2` as the synchronous standby.
    pub fn new(cluster: StandbyCluster, wall: Timestamp) -> Self {
        let id = ClusterId(cluster.uid().expect("the cluster has a UID"));
        let view = View::first(id, node_id("db-1")).with_synchronous([node_id("db-2")].into());
        let mut operator = Self {
            cluster,
            losses: Vec::new(),
            crashed: BTreeSet::new(),
            pods_deleted: false,
            view: View {
                epoch: Epoch(5),
                ..view
            },
            tracker: Tracker::default(),
            moment: Moment {
                now: Micros(0),
                wall,
            },
        };
        operator.reconcile();
        operator
    }

    pub fn advance(&mut self, millis: u32) {
        self.moment.now.0 += u64::from(millis) * 1_000;
        self.moment.wall += SignedDuration::from_millis(millis.into());
    }

    /// Sets an annotation, given by its short name, and reconciles.
    pub fn request(&mut self, name: &str, value: &str) {
        let annotations = self.cluster.annotations_mut();
        annotations.insert(format!("standby.dev/{name}"), value.to_owned());
        self.reconcile();
    }

    /// Records the two views of a failover or switchover (V4), with realistic delays.
    pub fn promote(&mut self, primary: &str, standby: &str) {
        self.advance(8);
        self.view = self.view.promote(node_id(primary));
        self.tracker.view_recorded(&self.view, self.moment.now);
        self.advance(13);
        self.tracker.endpoint_published(primary, self.moment.now);
        self.advance(7);
        self.reconcile();
        self.advance(183);
        self.view = self.view.with_synchronous([node_id(standby)].into());
        self.tracker.view_recorded(&self.view, self.moment.now);
        self.reconcile();
    }

    /// Plans once and writes the status. The planned actions are not executed.
    pub fn reconcile(&mut self) {
        let observation = self.observe();
        let now = self.moment.now;
        self.tracker.observe(&observation, now);
        let plan = plan(&observation, &mut self.tracker, now);
        let previous = self.cluster.status.as_ref();
        let next = status(
            &observation,
            &plan,
            &self.tracker,
            None,
            previous,
            self.moment,
        );
        self.cluster.status = Some(next);
    }

    fn observe(&self) -> Observation {
        let settings = Settings {
            node_image: "standby-node:0.1.0".into(),
            operator_namespace: "standby-system".into(),
            version: "0.1.0".into(),
            ..Settings::default()
        };
        let validated = validate(&self.cluster, &settings, None).expect("the spec is valid");
        let cluster = cluster_facts(&validated, &self.cluster);
        let nodes = NODES.map(|name| {
            let facts = NodeFacts {
                pvc: Some(PvcFacts {
                    uid: format!("pvc-{name}"),
                    owned: false,
                    topology_known: true,
                    requested_bytes: cluster.desired.storage_bytes,
                    ..PvcFacts::default()
                }),
                pvc_created_for_cluster: true,
                never_promoted: false,
                ..self.node(name, &cluster.desired.built_from)
            };
            (name.to_owned(), facts)
        });
        Observation {
            cluster,
            wall: self.moment.wall,
            recorded: Recorded::View(self.view.clone()),
            losses: self.losses.clone(),
            recorded_level: 0,
            replicas: std::collections::BTreeMap::new(),
            nodes: nodes.into(),
        }
    }

    fn node(&self, name: &str, pod_hash: &str) -> NodeFacts {
        if self.pods_deleted {
            return NodeFacts::default();
        }
        let is_running = !self.crashed.contains(name);
        let container_id = format!("container-{name}");
        let container = if is_running {
            Container {
                running: Some(container_id),
                ..Container::default()
            }
        } else {
            Container {
                terminated: [container_id].into(),
                exited: true,
                exit_reason: "exit code 137".into(),
                ..Container::default()
            }
        };
        NodeFacts {
            pod: Some(PodFacts {
                uid: format!("pod-{name}"),
                ip: Some(format!("10.0.0.{}", serial(name))),
                host: Some(format!("host-{}", serial(name))),
                zone: Some(format!("zone-{}", serial(name))),
                container,
                ready: is_running,
                role_label: Some(role_in(Some(&self.view), name).as_str().into()),
                built_from: Some(pod_hash.into()),
                ..PodFacts::default()
            }),
            host: HostFacts::Ready,
            stream: if is_running {
                Stream::Alive
            } else {
                Stream::Lost(Loss::Refused)
            },
            report: Some(self.report(name)),
            ..NodeFacts::default()
        }
    }

    fn last_index(&self, name: &str) -> Index {
        let in_sync = self.view.complete.contains(&node_id(name));
        Index(if in_sync { LAST_INDEX } else { LAST_INDEX - 2 })
    }

    fn report(&self, name: &str) -> NodeReport {
        let view = &self.view;
        let index = self.last_index(name);
        let is_primary = view.primary.name == name;
        let peers = NODES.into_iter().filter(|peer| is_primary && *peer != name);
        let link = PrimaryLink {
            state: if self.crashed.contains(view.primary.name.as_str()) {
                LinkState::Refused
            } else {
                LinkState::Up
            },
            ..PrimaryLink::default()
        };
        NodeReport {
            at: self.moment.now,
            pod_uid: format!("pod-{name}"),
            node: node_id(name),
            cluster_id: view.cluster_id.clone(),
            run: "run-1".into(),
            role: if is_primary {
                NodeRole::Primary
            } else {
                NodeRole::Follower
            },
            view: Some(view.clone()),
            last: Position::new(view.epoch, index),
            durable: index,
            commit: index,
            applied: index,
            serving: is_primary && view.can_acknowledge(),
            drained: false,
            wants_switchover: false,
            wants_switchover_to: None,
            peers: peers.map(|peer| self.peer(peer)).collect(),
            link: (!is_primary).then_some(link),
            stall: None,
            applying: Micros(0),
            sync_latency: None,
            pressure: Pressure::default(),
            syncing: Micros(0),
            refusal: String::new(),
            refuses_view: false,
            log_unconfirmed: false,
            last_write_ms: None,
            disk_total_bytes: 10 << 30,
            disk_free_bytes: 8 << 30,
            disk_full: false,
            quota_reached: false,
            memory_full: None,
            storage: StorageReport::default(),
            received_bytes: 0,
            level_max: 0,
            level: 0,
            has_holes: false,
            forwards: false,
            refused_command: None,
            feed: FeedReport::default(),
        }
    }

    fn peer(&self, name: &str) -> Peer {
        let is_synchronous = self.view.synchronous.contains(&node_id(name));
        Peer {
            node: node_id(name),
            connected: !self.crashed.contains(name),
            durable: self.last_index(name),
            silent: Micros(0),
            phi: 0.0,
            awaited: is_synchronous,
            complete: is_synchronous,
            in_snapshot: false,
            lag_bytes: 0,
            latency: None,
        }
    }
}
