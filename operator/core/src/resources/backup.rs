//! The pods that archive, verify, survey, restore and mirror, with their `ServiceAccount` and
//! `NetworkPolicy`. Only these pods get the keys to the store or the source; the nodes never do.

mod command;
mod start;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Affinity, Container, ContainerPort, EphemeralVolumeSource, ExecAction,
    PersistentVolumeClaimTemplate, Pod, PodSpec, Probe, ResourceRequirements, ServiceAccount,
    Volume,
};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyEgressRule};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::json;
use standby_api::backup::{COMPONENT_BACKUP, Store};
use standby_api::migration::EtcdSource;
use standby_api::{names, site};
use standby_core::lineage::Origin;

use self::command::Command;
pub use self::start::{Retained, restore, restore_archive, source_survey, survey};
pub(crate) use self::start::{is_own_name, latest_request};
use super::meta::LABEL_COMPONENT;
use super::{inherited, limits, meta, network_policy, pod, pvc, secret};
use crate::spec::backup::Archive;
use crate::spec::last_healthy::Revision;
use crate::spec::metadata::is_reserved;
use crate::spec::validate::ValidatedCluster;

/// The name of the only container of these pods.
pub const CONTAINER: &str = "backup";
/// The site as which the archiver subscribes to the feed. The dot keeps it apart from users' sites.
pub const SITE: &str = "archiver.backup";
/// Pod annotation: the UID of the PVC that a restore fills, the time for which a verification was due,
/// or the volumes that a survey was made for.
pub const ANNOTATION_SUBJECT: &str = "standby.dev/subject";

const NOMINAL_PROBE_SECONDS: i32 = 30;
const ARCHIVER_REQUESTS: [(&str, &str); 2] = [("cpu", "10m"), ("memory", "64Mi")];
const MIRROR_REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "64Mi")];
const MIRROR_LIMITS: [(&str, &str); 2] = [("cpu", "1"), ("memory", "512Mi")];

/// What a pod does. A cluster has at most one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Uploads base backups and the log.
    Archive,
    /// Restores the newest backups to a temporary volume and compares them.
    Verify,
    /// Lists the archives under the cluster's name.
    Survey,
    /// Finds out what the source of `spec.bootstrap` holds.
    SourceSurvey,
    /// Fills the first node's volume.
    Restore,
    /// Copies the writes of another etcd, and performs the cutover.
    Mirror,
}

impl Task {
    /// Every task.
    pub const ALL: [Self; 6] = [
        Self::Archive,
        Self::Verify,
        Self::Survey,
        Self::SourceSurvey,
        Self::Restore,
        Self::Mirror,
    ];

    /// The name of the pod. It ends in no number, so it is no node's.
    #[must_use]
    pub fn pod_name(self, cluster: &str) -> String {
        match self {
            Self::Archive => format!("{cluster}-backup"),
            Self::Verify => format!("{cluster}-verify"),
            Self::Survey => format!("{cluster}-survey"),
            Self::SourceSurvey => format!("{cluster}-source"),
            Self::Restore => format!("{cluster}-restore"),
            Self::Mirror => format!("{cluster}-mirror"),
        }
    }

    /// The name of the `ServiceAccount`. A restore may read from another store than backups go to.
    #[must_use]
    pub fn account_name(self, cluster: &str) -> String {
        match self {
            Self::Archive | Self::Verify | Self::Survey => Self::Archive.pod_name(cluster),
            Self::Restore | Self::SourceSurvey => Self::Restore.pod_name(cluster),
            Self::Mirror => self.pod_name(cluster),
        }
    }
}

/// A pod, and the `ServiceAccount` that it needs for workload identity.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskObjects {
    /// The pod.
    pub pod: Pod,
    /// Its `ServiceAccount`, unless it has static credentials.
    pub account: Option<ServiceAccount>,
}

impl TaskObjects {
    /// The hash of everything that the pod is recreated for.
    #[must_use]
    pub fn built_from(&self) -> Option<&String> {
        let annotations = self.pod.metadata.annotations.as_ref()?;
        annotations.get(names::ANNOTATION_BUILT_FROM)
    }

    /// The name of the PVC that holds the pod's store, if the store is on a volume.
    #[must_use]
    pub fn store_claim(&self) -> Option<&str> {
        let mut volumes = self.pod.spec.as_ref()?.volumes.iter().flatten();
        let volume = volumes.find(|volume| volume.name == command::STORE_VOLUME)?;
        Some(&volume.persistent_volume_claim.as_ref()?.claim_name)
    }
}

/// The name of the `NetworkPolicy`. The dot keeps it apart from that of a group named `backup`.
#[must_use]
pub fn policy_name(cluster: &str) -> String {
    format!("{cluster}.backup")
}

/// Builds the archiver. `restored_from` is the ID of the cluster whose backup this one began with.
#[must_use]
pub fn archiver(
    cluster: &ValidatedCluster,
    archive: &Archive,
    restored_from: Option<&str>,
    origin: &Origin,
) -> TaskObjects {
    let mut command = Command::new("archive", cluster, &archive.store, &directory(cluster));
    command.flag("cluster-id", &cluster.id);
    command.flag("interval", format!("{}s", archive.interval.as_secs()));
    command.flag("retention", format!("{}s", archive.retention.as_secs()));
    command.switch("keep-verified", archive.verify.is_some());
    command.optional("restored-from", restored_from);
    command.variable("STANDBY_ORIGIN", json!(origin));
    command.secret("tls", &secret::archiver_name(&cluster.name), false);
    command.secret("site", &site::site_secret_name(&cluster.name, SITE), false);

    let mut spec = pod_spec(cluster, command, "Always");
    let given = archive.resources.clone();
    let is_default = given.requests.is_empty() && given.limits.is_empty();
    spec.containers[0].resources = Some(ResourceRequirements {
        requests: Some(if is_default {
            quantities(ARCHIVER_REQUESTS)
        } else {
            given.requests
        }),
        limits: Some(given.limits),
        claims: None,
    });
    spec.containers[0].ports = Some(vec![control_port()]);
    objects(cluster, Task::Archive, Some(&archive.store), spec, None)
}

/// Builds the pod that follows `source`.
#[must_use]
pub fn mirror(cluster: &ValidatedCluster, source: &EtcdSource) -> TaskObjects {
    let mut command = Command::on_etcd("mirror", source);
    command.flag("cluster-id", &cluster.id);
    command.secret("tls", &secret::mirror_name(&cluster.name), false);
    let mut spec = pod_spec(cluster, command, "Always");
    spec.containers[0].resources = Some(ResourceRequirements {
        requests: Some(quantities(MIRROR_REQUESTS)),
        // A `ResourceQuota` may require them.
        limits: Some(quantities(MIRROR_LIMITS)),
        claims: None,
    });
    spec.containers[0].ports = Some(vec![control_port()]);
    objects(cluster, Task::Mirror, None, spec, None)
}

fn quantities(amounts: [(&str, &str); 2]) -> BTreeMap<String, Quantity> {
    BTreeMap::from(amounts.map(|(name, amount)| (name.into(), Quantity(amount.into()))))
}

fn control_port() -> ContainerPort {
    ContainerPort {
        name: Some("control".to_owned()),
        container_port: limits::PORT_CONTROL.into(),
        ..ContainerPort::default()
    }
}

/// Builds the verification that is due at `due`. Its volume is deleted with the pod.
#[must_use]
pub fn verification(
    cluster: &ValidatedCluster,
    archive: &Archive,
    due: Timestamp,
    volume_bytes: u64,
) -> TaskObjects {
    let mut command = Command::new("verify", cluster, &archive.store, &directory(cluster));
    command.flag("source-cluster-id", &cluster.id);
    command.require_encryption(&archive.store);
    let claim = pvc::volume_claim(cluster, &first_node(cluster), volume_bytes);
    let mut claim = claim.spec.unwrap_or_default();
    claim.storage_class_name = archive.verify_class.clone().or(claim.storage_class_name);
    command.data(Volume {
        ephemeral: Some(EphemeralVolumeSource {
            volume_claim_template: Some(PersistentVolumeClaimTemplate {
                metadata: None,
                spec: claim,
            }),
        }),
        ..Volume::default()
    });
    let spec = pod_spec(cluster, command, "Never");
    let due = due.to_string();
    objects(
        cluster,
        Task::Verify,
        Some(&archive.store),
        spec,
        Some(&due),
    )
}

/// Describes to the user where the backups of all clusters with this namespace and name are stored.
#[must_use]
pub fn location(cluster: &ValidatedCluster, store: &Store) -> String {
    let url = command::url(store, &directory(cluster));
    match (&store.volume, &store.endpoint) {
        (Some(volume), _) => format!("{url} on PVC {}", volume.claim_name),
        (None, Some(endpoint)) => format!("{url} at {endpoint}"),
        (None, None) => url,
    }
}

/// Builds the policy that admits only the operator, unless the spec disables policies. A policy
/// cannot select the store by its name, so `networkPolicy.egress` allows every destination.
#[must_use]
pub fn policy(cluster: &ValidatedCluster) -> Option<NetworkPolicy> {
    let has_egress = cluster.network_policy.as_ref()?.egress;
    let egress = has_egress.then(|| vec![NetworkPolicyEgressRule::default()]);
    let selector = network_policy::matching(meta::task_selector_labels(&cluster.name));
    let operator = Some(vec![network_policy::operator(cluster)]);
    let ingress = vec![network_policy::allow([limits::PORT_CONTROL], operator)];
    Some(NetworkPolicy {
        metadata: meta::owned(cluster, policy_name(&cluster.name), labels(cluster)),
        spec: Some(network_policy::spec(selector, ingress, egress)),
    })
}

/// Where the cluster's backups are, below the store's URL.
fn directory(cluster: &ValidatedCluster) -> String {
    format!("/{}/{}", cluster.namespace, cluster.name)
}

fn first_node(cluster: &ValidatedCluster) -> String {
    meta::pod_name(&cluster.name, 1)
}

/// The pod of the first node, built from the last healthy spec.
fn healthy_node(cluster: &ValidatedCluster) -> Pod {
    pod::pod(cluster.at(Revision::LastHealthy), &first_node(cluster))
}

fn labels(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let mut labels = meta::labels(cluster);
    labels.insert(LABEL_COMPONENT.to_owned(), COMPONENT_BACKUP.to_owned());
    labels
}

/// Takes the image, the security settings and the choice of hosts from a node's pod, so that the
/// pod is admitted and scheduled wherever a node is.
fn pod_spec(cluster: &ValidatedCluster, command: Command, restart_policy: &str) -> PodSpec {
    let node = healthy_node(cluster);
    let node = node.spec.unwrap_or_default();
    let mut containers = node.containers.into_iter();
    let container = containers.find(|container| container.name == pod::CONTAINER);
    let mut container = container.unwrap_or_default();
    for variable in command.variables {
        container.env.get_or_insert_default().push(variable);
    }
    let node_affinity = node.affinity.and_then(|affinity| affinity.node_affinity);
    PodSpec {
        containers: vec![Container {
            name: CONTAINER.to_owned(),
            args: Some(command.arguments),
            volume_mounts: Some(command.mounts),
            env: container.env,
            image: container.image,
            image_pull_policy: container.image_pull_policy,
            resources: container.resources,
            security_context: container.security_context,
            termination_message_policy: container.termination_message_policy,
            ..Container::default()
        }],
        volumes: Some(command.volumes),
        restart_policy: Some(restart_policy.to_owned()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        affinity: node_affinity.map(|affinity| Affinity {
            node_affinity: Some(affinity),
            ..Affinity::default()
        }),
        image_pull_secrets: node.image_pull_secrets,
        node_selector: node.node_selector,
        priority_class_name: node.priority_class_name,
        runtime_class_name: node.runtime_class_name,
        scheduler_name: node.scheduler_name,
        security_context: node.security_context,
        service_account_name: node.service_account_name,
        tolerations: node.tolerations,
        ..PodSpec::default()
    }
}

/// A probe for policies that refuse a container without one, as that of AKS Automatic does. The
/// operator supervises these pods itself, so the probe never restarts one in practice.
fn nominal_probe() -> Probe {
    Probe {
        exec: Some(ExecAction {
            command: Some(vec!["/standby-node".to_owned(), "--version".to_owned()]),
        }),
        period_seconds: Some(NOMINAL_PROBE_SECONDS),
        timeout_seconds: Some(NOMINAL_PROBE_SECONDS),
        failure_threshold: Some(limits::STARTUP_FAILURES_MAX),
        ..Probe::default()
    }
}

fn objects(
    cluster: &ValidatedCluster,
    task: Task,
    store: Option<&Store>,
    mut spec: PodSpec,
    subject: Option<&str>,
) -> TaskObjects {
    let identity = store.and_then(|store| store.workload_identity.as_ref());
    // A node's metadata has the user's, and the opt-outs from service meshes.
    let node = healthy_node(cluster).metadata;
    let mut pod_labels = node.labels.unwrap_or_default();
    pod_labels.retain(|key, _| !(key.starts_with("app.kubernetes.io/") && is_reserved(key)));
    pod_labels.remove(names::LABEL_INSTANCE);
    let mut annotations = node.annotations.unwrap_or_default();
    annotations.remove(names::ANNOTATION_BUILT_FROM);
    if matches!(task, Task::Archive | Task::Mirror) {
        let evictable = annotations.entry(pod::eviction::ANNOTATION_SAFE_TO_EVICT.to_owned());
        evictable.or_insert_with(|| "true".to_owned());
    }
    if let Some(identity) = identity {
        let name = identity.service_account_name.clone();
        spec.service_account_name = name.or_else(|| Some(task.account_name(&cluster.name)));
        pod_labels.extend(identity.pod_labels.clone());
    }
    let needs_account = identity.filter(|identity| identity.service_account_name.is_none());
    let account = needs_account.map(|identity| {
        let name = task.account_name(&cluster.name);
        let mut metadata = meta::owned(cluster, name, labels(cluster));
        metadata.annotations = Some(identity.service_account_annotations.clone());
        ServiceAccount {
            metadata,
            automount_service_account_token: Some(false),
            ..ServiceAccount::default()
        }
    });
    // The account and the policy are written together with the pod, so they count as well.
    let policy = policy(cluster).map(|policy| policy.spec);
    let hashed = json!([spec, pod_labels, annotations, identity, policy]);
    let built_from = names::ANNOTATION_BUILT_FROM.to_owned();
    annotations.insert(built_from, pod::short_hash(&hashed));
    annotations.extend(subject.map(|subject| (ANNOTATION_SUBJECT.to_owned(), subject.to_owned())));
    // The probes are added after the hash, so that an operator upgrade interrupts no restore.
    spec.containers[0].liveness_probe = Some(nominal_probe());
    spec.containers[0].readiness_probe = Some(nominal_probe());
    let volumes = spec.volumes.iter_mut().flatten();
    for pvc in
        volumes.filter_map(|volume| volume.ephemeral.as_mut()?.volume_claim_template.as_mut())
    {
        inherited::add(cluster, pvc.metadata.get_or_insert_default());
    }
    pod_labels.extend(labels(cluster));
    let mut metadata = meta::owned(cluster, task.pod_name(&cluster.name), pod_labels);
    metadata.annotations = Some(annotations);
    let pod = Pod {
        metadata,
        spec: Some(spec),
        status: None,
    };
    TaskObjects { pod, account }
}
