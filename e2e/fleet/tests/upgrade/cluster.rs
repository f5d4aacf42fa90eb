//! One cluster: its real reconciler, its simulated nodes, and the Kubernetes between them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use standby_api::v1alpha1::{StandbyCluster, StandbyView};
use standby_core::NodeId;
use standby_fleet::model;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::model::{
    Action, BackupFacts, Container, HostFacts, Moment, NodeFacts, PlannedAction, PodFacts,
    PvcFacts, Stream, TaskPod, cluster_facts,
};
use standby_operator_core::reconciler::{
    CachedSlices, Effect, Input, Reconciler, Round, SpecContext, ViewHints, ViewWrite,
};
use standby_operator_core::resources::pod::built_from;
use standby_operator_core::resources::relay;
use standby_operator_core::spec::validate::Settings;
use standby_operator_nodes::convert;

/// No host can pull this image.
pub const WRONG: &str = "node:wrong";

pub struct Cluster {
    pub resource: StandbyCluster,
    pub reconciler: Reconciler,
    /// The number of pods that the operator has deleted, including archivers.
    pub deletions: u32,
    view: Option<Box<StandbyView>>,
    nodes: BTreeMap<String, NodeFacts>,
    processes: model::Cluster,
    backups: BackupFacts,
    archiver_image: Option<String>,
}

impl Cluster {
    /// A cluster with an archiver and a relay, and with these fields in its spec.
    pub fn new(name: &str, mut spec: Value) -> Self {
        spec["storage"] = json!({"size": "1Gi"});
        spec["relay"] = json!({});
        spec["backup"] =
            json!({"store": {"url": "s3://backups", "credentialsSecret": {"name": "s3"}}});
        let metadata = json!({"name": "db", "namespace": name, "uid": "c0ffee", "generation": 1});
        let resource = json!({"metadata": metadata, "spec": spec, "status": {}});
        Self {
            resource: serde_json::from_value(resource).expect("a cluster"),
            reconciler: Reconciler::default(),
            deletions: 0,
            view: None,
            nodes: BTreeMap::new(),
            processes: model::Cluster::default(),
            backups: BackupFacts::default(),
            archiver_image: None,
        }
    }

    /// The images of the nodes, the archiver and the relay.
    pub fn images(&self) -> Vec<String> {
        let cluster = self.reconciler.spec().cluster().expect("a spec");
        let relay = json!(relay::daemon_set(cluster));
        let relay = relay["spec"]["template"]["spec"]["containers"][0]["image"].as_str();
        let pods = self
            .nodes
            .values()
            .filter_map(|it| it.pod.as_ref()?.image.clone());
        pods.chain(self.archiver_image.clone())
            .chain(relay.map(str::to_owned))
            .collect()
    }

    pub fn is_ready(&self) -> bool {
        let mut conditions = self.resource.status.iter().flat_map(|it| &it.conditions);
        conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    }

    /// `status.rollout.upgrade` as `STATE: MESSAGE`.
    pub fn upgrade(&self) -> String {
        let rollout = self
            .resource
            .status
            .as_ref()
            .and_then(|it| it.rollout.as_ref());
        let upgrade = rollout.and_then(|it| it.upgrade.as_ref());
        upgrade.map_or_else(String::new, |it| format!("{}: {}", it.state, it.message))
    }

    pub fn delete_pod(&mut self, name: &str) {
        self.nodes.get_mut(name).expect("a node").pod = None;
        self.processes.set_alive(name, false);
    }

    /// Makes a node's container fail, as if its image had stopped working.
    pub fn break_pod(&mut self, name: &str) {
        let pod = self.nodes.get_mut(name).and_then(|it| it.pod.as_mut());
        let pod = pod.expect("a pod");
        (pod.container, pod.ready) = (Container::default(), false);
        pod.waiting_reason = "ImagePullBackOff".into();
        self.processes.set_alive(name, false);
    }

    pub fn load_spec(&mut self, settings: &Settings, moment: Moment) {
        let context = SpecContext {
            settings,
            adopted_id: &|| None,
            highest_serial: &|| 3,
            name_conflict: &|_| None,
        };
        self.reconciler
            .load_spec(&self.resource, None, &context, moment);
    }

    pub fn reconcile(&mut self, moment: Moment) {
        let mut input = Some(Input::Start(ViewHints {
            cached_epoch: self.view.as_ref().map(|view| view.spec.epoch),
            adopted_epoch: None,
        }));
        while let Some(next) = input.take() {
            for effect in self.reconciler.handle(next, moment) {
                input = self.execute(effect, moment);
            }
        }
    }

    fn execute(&mut self, effect: Effect, moment: Moment) -> Option<Input> {
        match effect {
            Effect::ReadView(_) => Some(Input::ViewRead {
                result: Ok(self.view.clone()),
                watermark: None,
            }),
            Effect::Observe => Some(self.observe(moment)),
            Effect::WriteView(ViewWrite::Create(view) | ViewWrite::Replace(view)) => {
                self.view = Some(view.clone());
                Some(Input::ViewWritten(Ok(view)))
            }
            Effect::CommandNodes(commands) => {
                for name in self
                    .nodes
                    .keys()
                    .filter(|it| self.nodes[*it].stream == Stream::Alive)
                {
                    if let Some(view) = commands.view_for(name) {
                        self.processes
                            .push(name, view.clone(), commands.await_nodes.clone());
                    }
                    if let Some(epoch) = commands.for_node(name, ()).step_down {
                        self.processes.step_down(name, epoch);
                    }
                }
                None
            }
            Effect::ScheduleBackground { round, actions } => {
                self.run_background(&round, &actions, moment);
                Some(Input::BackgroundScheduled { deferred: None })
            }
            _ => None,
        }
    }

    fn observe(&mut self, moment: Moment) -> Input {
        for (name, node) in &mut self.nodes {
            let report = self.processes.report(name).zip(node.pod.as_ref());
            node.report = report.map(|(mut report, pod)| {
                report.level_max = 2;
                convert::report(report, &pod.uid, moment.now).expect("a valid report")
            });
            node.stream = node.report.as_ref().map_or(Stream::None, |_| Stream::Alive);
        }
        let spec = self.reconciler.spec().cluster().expect("a spec");
        let facts = cluster_facts(spec, &self.resource);
        let nodes = self.nodes.clone();
        let observation = self.reconciler.observation(facts, nodes, moment.wall);
        Input::Observed(Box::new(observation), CachedSlices::default())
    }

    fn run_background(&mut self, round: &Round, actions: &[PlannedAction], moment: Moment) {
        for planned in actions {
            self.apply(&planned.action, moment);
        }
        let reconciler = &mut self.reconciler;
        let (status, plan) = reconciler.update_status_and_backups(round, &self.backups, moment);
        self.resource.status = Some(status);
        for action in plan.actions {
            match action {
                TaskAction::Create(task, objects) => {
                    let pod = TaskPod {
                        built_from: objects.built_from().cloned(),
                        running: true,
                        ..TaskPod::default()
                    };
                    self.backups.pods.insert(task, pod);
                    let spec = objects.pod.spec.expect("a pod spec");
                    self.archiver_image.clone_from(&spec.containers[0].image);
                }
                TaskAction::Delete { task, .. } => {
                    self.backups.pods.remove(&task);
                    self.deletions += 1;
                }
            }
        }
    }

    fn apply(&mut self, action: &Action, moment: Moment) {
        match action {
            Action::CreatePvc { node, .. } => {
                let facts = self.nodes.entry(node.clone()).or_default();
                facts.pvc_created_for_cluster = true;
                facts.pvc = Some(PvcFacts {
                    owned: true,
                    ..PvcFacts::default()
                });
                let id = NodeId::new(node, format!("{:016x}", self.nodes.len()));
                self.processes.add(model::Node::new(id, "c0ffee".into()));
            }
            Action::CreatePod { node, revision } => {
                let spec = self
                    .reconciler
                    .spec()
                    .cluster()
                    .expect("a spec")
                    .at(*revision);
                let uid = format!("{node}@{}", moment.now.0);
                let facts = self.nodes.get_mut(node).expect("a PVC");
                facts.host = HostFacts::Ready;
                facts.pod = Some(PodFacts {
                    container: Container {
                        running: Some(uid.clone()),
                        ..Container::default()
                    },
                    uid,
                    ip: Some("127.0.0.1".into()),
                    host: Some(format!("host-of-{node}")),
                    ready: true,
                    built_from: Some(built_from(spec)),
                    image: Some(spec.image.clone()),
                    since: moment.now,
                    ..PodFacts::default()
                });
                if spec.image == WRONG {
                    self.break_pod(node);
                } else {
                    self.processes.set_alive(node, true);
                }
            }
            Action::DeletePod { node, .. } => {
                self.delete_pod(node);
                self.deletions += 1;
            }
            _ => {}
        }
    }
}
