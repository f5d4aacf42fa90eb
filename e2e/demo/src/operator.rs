//! Executes the effects of the real reconciler, over the operator's real connections to the nodes.
//! The objects that the API server would store are kept in memory.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use standby_api::{StandbyCluster, StandbyClusterStatus, StandbyView, check_change};
use standby_control::v1;
use standby_core::Micros;
use standby_core::identity;
use standby_operator_core::model::BackupFacts;
use standby_operator_core::model::cluster_facts;
use standby_operator_core::reconciler::limits::REAPPLY_INTERVAL_MS;
use standby_operator_core::reconciler::{
    CachedSlices, Effect, Input, NodeCommands, Reconciler, Requeue, SpecContext, ViewHints,
    ViewWrite,
};
use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::spec::validate::{Settings, ValidatedCluster};
use standby_operator_nodes::clock::Clock;
use standby_operator_nodes::heartbeat_thread;
use standby_operator_nodes::stream::{NodeStream, StreamConfig, Target, sleep_until_due};
use standby_operator_nodes::tls::OperatorTls;
use standby_testkit::Interface;
use tokio::sync::watch;

use crate::kubelet::{Kubelet, NODES};

/// As often as a real kubelet lists its containers, so that exits are not noticed any sooner.
const KUBELET_INTERVAL: Duration = Duration::from_secs(1);

pub struct Operator {
    pub kubelet: Arc<Mutex<Kubelet>>,
    pub status: watch::Sender<StandbyClusterStatus>,
    reconciler: Reconciler,
    resource: StandbyCluster,
    cluster: Arc<ValidatedCluster>,
    config: StreamConfig,
    streams: BTreeMap<String, NodeStream>,
    view: Option<Box<StandbyView>>,
    /// Counts the writes of the read-write endpoint. The relay does not need its contents.
    endpoint_version: u64,
    /// Results that the reconciler takes between two passes.
    completed: VecDeque<Input>,
}

impl Operator {
    /// Loads the manifest of a cluster whose nodes run `binary`.
    pub fn new(interface: Interface, binary: &Path) -> Result<Self> {
        // The default limit on failovers would stop a user who keeps killing nodes.
        let resource: StandbyCluster = serde_yaml::from_str(&format!(
            "apiVersion: standby.dev/v1alpha1\nkind: StandbyCluster\n\
             metadata: {{name: demo, namespace: default, uid: local-demo, generation: 1}}\n\
             spec: {{interface: {interface:?}, instances: {NODES}, storage: {{size: 1Gi}}, \
             failover: {{limit: {{withinMs: 1000}}}}}}"
        ))?;
        let context = SpecContext {
            settings: &Settings {
                node_image: "standby-node".into(),
                ..Settings::default()
            },
            adopted_id: &|| None,
            highest_serial: &|| 0,
            name_conflict: &|_| None,
        };
        let mut reconciler = Reconciler::default();
        let clock = Clock::start();
        reconciler.load_spec(&resource, None, &context, clock.moment());
        if let Some(error) = reconciler.spec().error() {
            bail!("the manifest is invalid: {error}");
        }
        let cluster = reconciler.spec().cluster().context("no spec")?.clone();
        let kubelet = Kubelet::new(&cluster, interface, binary)?;
        let identity = kubelet.certificates.for_node(identity::OPERATOR)?;
        let read = |name| std::fs::read(identity.join(name));
        let tls = OperatorTls::new(read("tls.crt")?, read("tls.key")?, read("ca.crt")?);
        Ok(Self {
            config: StreamConfig {
                namespace: cluster.namespace.clone(),
                cluster: cluster.name.clone(),
                clock,
                wake: Arc::default(),
                tls: watch::channel(Some(Arc::new(tls))).1,
                heartbeat: cluster.detection.heartbeat_interval,
                runtime: heartbeat_thread::start()?,
            },
            kubelet: Arc::new(Mutex::new(kubelet)),
            status: watch::Sender::default(),
            reconciler,
            resource,
            cluster,
            streams: BTreeMap::new(),
            view: None,
            endpoint_version: 0,
            completed: VecDeque::new(),
        })
    }

    /// Reconciles until an effect cannot be executed.
    pub async fn run(&mut self) -> Result<()> {
        let mut ticks = tokio::time::interval(KUBELET_INTERVAL);
        loop {
            let requeue = self.pass()?;
            tokio::select! {
                () = sleep_until_due(&requeue, &self.streams, self.config.clock) => {}
                () = self.config.wake.notified() => {}
                _ = ticks.tick() => self.kubelet.lock().sync()?,
            }
        }
    }

    fn pass(&mut self) -> Result<Requeue> {
        let mut inputs = std::mem::take(&mut self.completed);
        inputs.push_back(Input::Start(ViewHints {
            cached_epoch: self.view.as_ref().map(|view| view.spec.epoch),
            adopted_epoch: self.streams.values().filter_map(NodeStream::adopted).max(),
        }));
        while let Some(input) = inputs.pop_front() {
            for effect in self.reconciler.handle(input, self.config.clock.moment()) {
                match effect {
                    Effect::Requeue(requeue) => return Ok(requeue),
                    effect => inputs.extend(self.execute(effect)?),
                }
            }
        }
        bail!("the reconciler did not finish its pass")
    }

    /// Returns the effect's result, if the pass waits for one.
    fn execute(&mut self, effect: Effect) -> Result<Option<Input>> {
        match effect {
            Effect::Planned(_) | Effect::Emit(_) | Effect::Report(_) | Effect::Requeue(_) => {}
            Effect::Wake => self.config.wake.notify_one(),
            Effect::CommandNodes(commands) => self.command_nodes(&commands),
            Effect::PublishEndpoint(_) => {
                self.endpoint_version += 1;
                let version = Some(self.endpoint_version.to_string());
                self.completed
                    .push_back(Input::EndpointWritten(Family::V4, Ok(version)));
                self.config.wake.notify_one();
            }
            Effect::ReadView(_) => {
                return Ok(Some(Input::ViewRead {
                    result: Ok(self.view.clone()),
                    watermark: None,
                }));
            }
            Effect::Observe => return Ok(Some(self.observe())),
            Effect::WriteView(ViewWrite::Create(view) | ViewWrite::Replace(view)) => {
                // The rules that the API server enforces with CEL.
                check_change(self.view.as_ref().map(|old| &old.spec), &view.spec)?;
                self.view = Some(view.clone());
                return Ok(Some(Input::ViewWritten(Ok(view))));
            }
            Effect::ScheduleBackground { round, actions } => {
                let moment = self.config.clock.moment();
                for planned in actions {
                    self.kubelet
                        .lock()
                        .execute(&planned.action, &self.cluster, moment.now)?;
                    self.config.wake.notify_one();
                }
                let no_backups = BackupFacts::default();
                let (status, _) = self.reconciler.update_status(&round, &no_backups, moment);
                self.status.send_replace(status);
                return Ok(Some(Input::BackgroundScheduled { deferred: None }));
            }
        }
        Ok(None)
    }

    fn observe(&mut self) -> Input {
        let cluster = cluster_facts(&self.cluster, &self.resource);
        let moment = self.config.clock.moment();
        let mut nodes = BTreeMap::new();
        let mut previous = std::mem::take(&mut self.streams);
        for (name, node) in &self.kubelet.lock().nodes {
            let mut facts = node.facts.clone();
            if let Some(pod) = &facts.pod {
                let target = Target {
                    pod: name.clone(),
                    uid: pod.uid.clone(),
                    address: node.process.control_address(),
                };
                let stream = previous
                    .remove(name)
                    .filter(|stream| *stream.target() == target);
                let stream =
                    stream.unwrap_or_else(|| NodeStream::start(target, self.config.clone()));
                (facts.stream, facts.report) = stream.state(moment.now, &cluster.thresholds);
                self.streams.insert(name.clone(), stream);
            }
            if facts.pvc.is_some() {
                nodes.insert(name.clone(), facts);
            }
        }
        let slices = CachedSlices {
            v4: (self.endpoint_version > 0).then(|| self.endpoint_version.to_string()),
            reapply_interval: Micros::from_millis(REAPPLY_INTERVAL_MS),
            ..CachedSlices::default()
        };
        Input::Observed(
            Box::new(self.reconciler.observation(cluster, nodes, moment.wall)),
            slices,
        )
    }

    fn command_nodes(&self, commands: &NodeCommands) {
        let kubelet = self.kubelet.lock();
        let peer = |(name, _): &(String, String)| {
            let process = &kubelet.nodes[name].process;
            v1::PeerAddress {
                name: name.clone(),
                peer: process.peer_address(),
                client_url: process.client_url(),
                ha_url: process.ha_url(),
            }
        };
        for (name, stream) in &self.streams {
            let push = v1::PushView {
                view: commands.view_for(name).map(Into::into),
                await_nodes: commands.await_nodes.iter().map(Into::into).collect(),
                previous_primary_stopped: commands.previous_stopped,
                peers: commands.peers.iter().map(peer).collect(),
                level: commands.level,
                ..v1::PushView::default()
            };
            stream.set_commands(commands.for_node(name, Arc::new(push)));
        }
    }
}
