//! Observes the backup pods, keeps the sessions with archiver and mirror, and performs their batches.

use kube::ResourceExt;
use standby_api::{StandbyCluster, names};
use standby_control::{CONTROL_PORT, FEED_PORT, v1};
use standby_core::Micros;
use standby_core::identity;
use standby_operator_core::backup::{ArchiverConfig, TaskAction};
use standby_operator_core::model::{
    ArchiveReport, BackupFacts, ClusterFacts, MirrorConfig, MirrorGoal, MirrorReport, TaskPod,
};
use standby_operator_core::observe;
use standby_operator_core::reconciler::background::{BackupsDone, Schedule};
use standby_operator_core::resources::backup::Task;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::Actor;
use super::refusals::write_result;
use super::streams::host_port;
use crate::context::Context;
use crate::controller::apply;
use crate::key::Key;
use crate::limits::TASK_PING_MS;
use crate::nodes::stream::{StreamConfig, Target, TaskReport, TaskStream};

/// The backup pods as the current pass observed them, and the sessions with them.
#[derive(Default)]
pub(super) struct BackupPods {
    pub(super) facts: BackupFacts,
    archiver: Option<TaskStream<ArchiveReport>>,
    mirror: Option<TaskStream<MirrorReport>>,
}

impl BackupPods {
    /// Closes the sessions until the next pass.
    pub(super) fn close_sessions(&mut self) {
        (self.archiver, self.mirror) = (None, None);
    }
}

impl Actor {
    /// Collects the facts about the backup pods, and keeps the sessions with them.
    pub(super) fn observe_backups(&mut self, resource: &StandbyCluster, facts: &mut ClusterFacts) {
        let pods = observe::task_pods(&self.objects());
        let archiver = self.backups.archiver.take();
        let mirror = self.backups.mirror.take();
        self.backups.archiver =
            self.session(archiver, pods.get(&Task::Archive), identity::ARCHIVER);
        self.backups.mirror = self.session(mirror, pods.get(&Task::Mirror), identity::MIRROR);
        let work = &mut self.backups;
        work.facts.stored = resource
            .status
            .as_ref()
            .filter(|_| !pods.is_empty())
            .cloned();
        work.facts.pods = pods;
        work.facts.report = work.archiver.as_ref().and_then(TaskStream::report);
        work.facts.mirror = work.mirror.as_ref().and_then(TaskStream::report);
        facts.start.observe(&work.facts.pods);
    }

    /// The session with `pod` while it runs. That is `current`, unless the pod has changed.
    fn session<R: TaskReport>(
        &self,
        current: Option<TaskStream<R>>,
        pod: Option<&TaskPod>,
        identity: &str,
    ) -> Option<TaskStream<R>> {
        let pod = pod.filter(|pod| pod.running)?;
        let target = Target {
            pod: identity.to_owned(),
            uid: pod.uid.clone(),
            address: host_port(pod.ip.as_ref()?, CONTROL_PORT),
        };
        if current.as_ref().map(TaskStream::target) == Some(&target) {
            return current;
        }
        let shared = StreamConfig {
            namespace: self.key.namespace.clone(),
            cluster: self.key.name.clone(),
            clock: self.context.clock,
            wake: self.wake.clone(),
            tls: self.tls.subscribe(),
            heartbeat: Micros::from_millis(TASK_PING_MS),
            // The heartbeat thread is reserved for the nodes.
            runtime: tokio::runtime::Handle::current(),
        };
        Some(TaskStream::start(target, shared))
    }

    pub(super) fn configure_tasks(&self, schedule: &Schedule) {
        if let (Some(stream), Some(config)) = (&self.backups.archiver, &schedule.archiver) {
            stream.configure(archiver_command(config));
        }
        if let (Some(stream), Some(config)) = (&self.backups.mirror, &schedule.mirror) {
            stream.configure(mirror_command(config));
        }
    }
}

pub(super) async fn run(
    context: &Context,
    key: &Key,
    cluster: &ValidatedCluster,
    actions: Vec<TaskAction>,
) -> BackupsDone {
    let mut done = BackupsDone::default();
    for action in actions {
        let result = apply::backup::execute(context, cluster, &action).await;
        if let (TaskAction::Create(Task::Verify, _), Ok(())) = (&action, &result)
            && let Some(class) = verification_class(context, key, cluster)
        {
            let warning = apply::backup::retention_warning(context, &class).await;
            done.warnings.extend(warning);
        }
        if let (TaskAction::Create(Task::Archive | Task::Verify, _), Ok(())) = (&action, &result) {
            let warning = apply::backup::store_volume_warning(context, cluster).await;
            done.warnings.extend(warning);
        }
        let result = write_result(context, "backup", result);
        done.actions.push((action, result));
    }
    done
}

/// The storage class of a verification's volume. The nodes' PVCs also name a default class.
fn verification_class(context: &Context, key: &Key, cluster: &ValidatedCluster) -> Option<String> {
    let own = cluster.backups.archive.as_ref()?.verify_class.clone();
    own.or_else(|| {
        let mut pvcs = context.caches.pvcs(key).into_iter();
        let home = pvcs.find(|pvc| !pvc.labels().contains_key(names::LABEL_GROUP))?;
        observe::class_of(&home).map(ToOwned::to_owned)
    })
}

fn archiver_command(config: &ArchiverConfig) -> v1::order::Order {
    let base_due = config.base_due.unwrap_or_default().as_millisecond();
    v1::order::Order::Archive(v1::ArchiveConfig {
        sources: addresses(&config.sources, FEED_PORT),
        base_after_unix_ms: u64::try_from(base_due).unwrap_or_default(),
    })
}

fn mirror_command(config: &MirrorConfig) -> v1::order::Order {
    let goal = match config.goal {
        MirrorGoal::Follow => v1::MirrorGoal::Follow,
        MirrorGoal::Check => v1::MirrorGoal::Check,
        MirrorGoal::Freeze => v1::MirrorGoal::Freeze,
        MirrorGoal::Finish => v1::MirrorGoal::Finish,
        MirrorGoal::Cancel => v1::MirrorGoal::Cancel,
        MirrorGoal::Force => v1::MirrorGoal::Force,
    };
    v1::order::Order::Mirror(v1::MirrorConfig {
        targets: addresses(&config.targets, CONTROL_PORT),
        goal: goal.into(),
        request: config.token.clone(),
        leave_source_running: config.leave_source_running,
    })
}

fn addresses(nodes: &[(String, String)], port: u16) -> Vec<v1::FeedSource> {
    let address = |(name, ip): &(String, String)| v1::FeedSource {
        name: name.clone(),
        address: host_port(ip, port),
        kind: v1::FeedSourceKind::Home.into(),
    };
    nodes.iter().map(address).collect()
}
