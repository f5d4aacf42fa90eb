//! Background work for backups, and the session with the archiver. It runs in batches of its own,
//! so that a rejected backup pod never holds back the cluster's.

use std::collections::BTreeMap;

use kube::ResourceExt;
use standby_api::names;
use standby_api::v1alpha1::{StandbyCluster, StandbyClusterStatus};
use standby_control::{CONTROL_PORT, FEED_PORT, v1};
use standby_core::Micros;
use standby_operator_core::backup::{ArchiverConfig, BackupPlan, TaskAction};
use standby_operator_core::model::{BackupFacts, ClusterFacts, Event};
use standby_operator_core::reconciler::BackgroundWork;
use standby_operator_core::reconciler::limits::CACHE_LAG_MS;
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::pki::SAN_ARCHIVER;

use super::events::intervention_event;
use super::streams::host_port;
use super::{Actor, Done, telemetry};
use crate::controller::{apply, observe};
use crate::limits::ARCHIVER_PING_MS;
use crate::nodes::stream::{ArchiverStream, StreamConfig, Target};

/// The state of the backup pods and of their background work.
#[derive(Default)]
pub(super) struct BackupWork {
    pub(super) facts: BackupFacts,
    stream: Option<ArchiverStream>,
    batches: BackgroundWork,
    /// The last executed actions, and when. Plans repeat them until the caches catch up.
    executed: Option<(Vec<TaskAction>, Micros)>,
    /// Time until the last plan must be made again.
    pub(super) requeue_after: Option<Micros>,
}

/// The outcome of a batch.
#[derive(Default)]
pub(super) struct BackupsDone {
    actions: Vec<TaskAction>,
    failed: bool,
    warning: Option<Event>,
    /// The Event for each pod that was rejected.
    rejections: BTreeMap<Task, Event>,
}

impl Actor {
    /// Collects the facts about the backup pods, and keeps a session to the archiver.
    pub(super) fn observe_backups(&mut self, resource: &StandbyCluster, facts: &mut ClusterFacts) {
        let pods = observe::task_pods(&self.context, &self.key, self.reconciler.uid());
        let archiver = pods.get(&Task::Archive).filter(|pod| pod.running);
        let target = archiver.and_then(|pod| {
            Some(Target {
                pod: SAN_ARCHIVER.to_owned(),
                uid: pod.uid.clone(),
                address: host_port(pod.ip.as_ref()?, CONTROL_PORT),
            })
        });
        if self.backups.stream.as_ref().map(ArchiverStream::target) != target.as_ref() {
            let shared = StreamConfig {
                namespace: self.key.namespace.clone(),
                cluster: self.key.name.clone(),
                clock: self.context.clock,
                wake: self.wake.clone(),
                tls: self.tls.subscribe(),
                heartbeat: Micros::from_millis(ARCHIVER_PING_MS),
                // The heartbeat thread is reserved for the nodes.
                runtime: tokio::runtime::Handle::current(),
            };
            self.backups.stream = target.map(|target| ArchiverStream::start(target, shared));
        }
        let work = &mut self.backups;
        work.facts.stored = resource
            .status
            .as_ref()
            .filter(|_| !pods.is_empty())
            .cloned();
        work.facts.pods = pods;
        work.facts.report = work.stream.as_ref().and_then(ArchiverStream::report);
        if let Some(bootstrap) = &mut facts.bootstrap {
            bootstrap.restored_pvc = work.facts.restored_pvc();
        }
    }

    /// Carries out `plan`, and records the metrics of `status`.
    pub(super) fn execute_backups(&mut self, plan: BackupPlan, status: &StandbyClusterStatus) {
        let metrics = &self.context.metrics.backups;
        metrics.record(&self.key, status.backup.as_ref());
        for event in &plan.events {
            self.emit(event);
        }
        let (work, now) = (&mut self.backups, self.context.clock.now());
        if let Some((stream, config)) = work.stream.as_ref().zip(plan.config) {
            stream.configure(encode(&config));
        }
        let cache_lag = Micros::from_millis(CACHE_LAG_MS);
        work.executed.take_if(|(_, at)| now.since(*at) > cache_lag);
        let mut actions = plan.actions;
        if let Some((executed, _)) = &work.executed {
            actions.retain(|action| !executed.contains(action));
        }
        let starts = !actions.is_empty() && work.batches.try_start(now);
        let repeat = work.executed.as_ref().map(|_| cache_lag);
        let delays = [plan.requeue_after, work.batches.retry_in(now), repeat];
        work.requeue_after = delays.into_iter().flatten().min();
        if !starts {
            return;
        }
        let (context, cluster) = (self.context.clone(), self.cluster());
        let class = self.verification_class();
        self.spawn(async move {
            let mut done = BackupsDone::default();
            for action in actions {
                let Err(error) = apply::backup::execute(&context, &cluster, &action).await else {
                    if let (TaskAction::Create(Task::Verify, _), Some(class)) = (&action, &class) {
                        done.warning = apply::backup::retention_warning(&context, class).await;
                    }
                    done.actions.push(action);
                    continue;
                };
                telemetry::step_failed(&context.metrics, "backup", &error);
                done.failed = true;
                if let (TaskAction::Create(task, _), Some(event)) =
                    (action, intervention_event(&error))
                {
                    done.rejections.insert(task, event);
                }
            }
            Done::Backups(Box::new(done))
        });
    }

    /// The storage class of a verification's volume. The nodes' PVCs also name a default class.
    fn verification_class(&self) -> Option<String> {
        let cluster = self.cluster();
        let own = cluster.backups.archive.as_ref()?.verify_class.clone();
        own.or_else(|| {
            let pvcs = self.context.caches.pvcs(&self.key);
            let home = pvcs
                .iter()
                .find(|pvc| !pvc.labels().contains_key(names::LABEL_GROUP))?;
            observe::class_of(home).map(ToOwned::to_owned)
        })
    }

    pub(super) fn on_backups_done(&mut self, done: BackupsDone) {
        if let Some(event) = &done.warning {
            self.emit(event);
        }
        for event in done.rejections.values() {
            self.emit_once(event);
        }
        let (work, now) = (&mut self.backups, self.context.clock.now());
        work.batches.finish(!done.failed, Vec::new(), now);
        work.executed = Some((done.actions, now));
        let rejections = done.rejections.into_iter();
        work.facts.rejections = rejections.map(|(task, it)| (task, it.message)).collect();
    }
}

fn encode(config: &ArchiverConfig) -> v1::ArchiveConfig {
    let source = |(name, ip): &(String, String)| v1::FeedSource {
        name: name.clone(),
        address: host_port(ip, FEED_PORT),
        kind: v1::FeedSourceKind::Home.into(),
    };
    let base_due = config.base_due.unwrap_or_default().as_millisecond();
    v1::ArchiveConfig {
        sources: config.sources.iter().map(source).collect(),
        base_after_unix_ms: u64::try_from(base_due).unwrap_or_default(),
    }
}
