//! Observes the backup pods, keeps the session with the archiver, and performs their batches.

use kube::ResourceExt;
use standby_api::names;
use standby_api::v1alpha1::StandbyCluster;
use standby_control::{CONTROL_PORT, FEED_PORT, v1};
use standby_core::Micros;
use standby_operator_core::backup::{ArchiverConfig, TaskAction};
use standby_operator_core::model::{BackupFacts, ClusterFacts};
use standby_operator_core::reconciler::background::BackupsDone;
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::pki::SAN_ARCHIVER;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::Actor;
use super::refusals::write_result;
use super::streams::host_port;
use crate::context::Context;
use crate::controller::{apply, observe};
use crate::key::Key;
use crate::limits::ARCHIVER_PING_MS;
use crate::nodes::stream::{ArchiverStream, StreamConfig, Target};

/// The backup pods as the current pass observed them, and the session with the archiver.
#[derive(Default)]
pub(super) struct BackupPods {
    pub(super) facts: BackupFacts,
    stream: Option<ArchiverStream>,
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

    pub(super) fn configure_archiver(&self, config: &ArchiverConfig) {
        if let Some(stream) = &self.backups.stream {
            stream.configure(encode(config));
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
            done.warning = apply::backup::retention_warning(context, &class).await;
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
