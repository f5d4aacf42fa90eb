//! The part of a spec that pods are built from. It is hashed, recorded and swapped as a whole.
//!
//! The status holds fields of the cluster's spec, not a finished pod. They are validated again, so
//! a newer operator builds its own kind of pod from them, and their hash stays the same.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use standby_api::{
    Client, EtcdOptions, HealthyPodSpec, ImagePullPolicy, Interface, Metadata, Placement, Reads,
    Resources, StandbyClusterSpec, Tls, ZeoOptions,
};

use super::interface::{self, InterfaceOptions};
use super::invalid::{Invalid, check_memory_limit, is_unusable_memory_limit};
use super::metadata::check_reserved;
use super::pod_template::{self, PodTemplate};
use super::requirements::{completed, requests_above_limits, requirements};
use super::scheduling::{self, Scheduling};
use super::validated::{Settings, ValidatedStorage};

/// The settings of a node's pod. The serialized fields have the names and types that they have in the
/// spec, and the others are derived from them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSettings {
    /// `spec.image`. Without it, the cluster follows the operator's node image.
    #[serde(rename = "image")]
    pub(crate) pinned_image: Option<String>,
    /// The image pull policy.
    pub image_pull_policy: Option<ImagePullPolicy>,
    /// The names of the image pull Secrets.
    pub image_pull_secrets: Vec<String>,
    /// CPU and memory of each node.
    pub resources: Resources,
    /// Where pods may run.
    pub placement: Placement,
    /// Additional labels and annotations.
    #[serde(rename = "podMetadata")]
    pub metadata: Metadata,
    /// How linearizable reads are confirmed (V5).
    pub reads: Reads,
    /// The TLS of the client port, without the extra names, which affect only certificates.
    pub tls: Tls,
    pub(crate) pod_template: Option<Value>,
    pub(crate) etcd: EtcdOptions,
    pub(crate) zeo: Option<ZeoOptions>,
    /// `resources` as the spec names them.
    #[serde(skip)]
    pub(crate) named_resources: Resources,
    /// The node image.
    #[serde(skip)]
    pub image: String,
    /// The only CPU architecture that `image` runs on, if pods must select it.
    #[serde(skip)]
    pub architecture: Option<String>,
    /// The valid affinity and topology spread constraints of `placement`.
    #[serde(skip)]
    pub scheduling: Scheduling,
    /// The user's overlay for pods.
    #[serde(skip)]
    pub template: PodTemplate,
    /// The settings of the interface.
    #[serde(skip)]
    pub interface_options: InterfaceOptions,
}

impl PodSettings {
    /// Takes the settings from `spec`, and appends their errors to `errors`.
    pub(super) fn validate(
        spec: &StandbyClusterSpec,
        settings: &Settings,
        storage: &ValidatedStorage,
        errors: &mut Vec<Invalid>,
    ) -> Self {
        let mut pod = Self::deserialize(json!(spec)).expect("the fields have the spec's types");
        pod.tls.extra_names.clear();
        pod.etcd.users = None;
        pod.named_resources = spec.resources.clone();
        pod.resources = completed(pod.resources);
        (pod.image, pod.architecture) = match &spec.image {
            Some(image) => (image.clone(), None),
            None => (
                settings.node_image.clone(),
                settings.node_architecture.clone(),
            ),
        };
        pod.check(spec.interface, Some(storage), errors);
        pod
    }

    /// The settings that `entry` records, or `None` if they are not valid.
    pub(super) fn restore(entry: &HealthyPodSpec, interface: Interface) -> Option<Self> {
        let mut pod = Self::deserialize(&entry.spec).ok()?;
        (pod.image, pod.architecture) = (entry.image.clone(), entry.architecture.clone());
        let mut errors = Vec::new();
        // The quota did fit the volumes, although `storage.size` may have been lowered since.
        pod.check(interface, None, &mut errors);
        errors.is_empty().then_some(pod)
    }

    /// Leaves `resources` as they are named, if nodes have become `healthy` with just those. Such nodes may
    /// not fit the default limit, nor their hosts the default requests.
    pub(crate) fn keep_resources_of(&mut self, healthy: &HealthyPodSpec) {
        let proved = Resources::deserialize(&healthy.spec["resources"]);
        if proved.is_ok_and(|proved| proved == self.named_resources) {
            self.resources.clone_from(&self.named_resources);
        }
    }

    /// The entry for `status.rollout`, which omits empty fields.
    pub(crate) fn record(&self, group: Option<&String>) -> HealthyPodSpec {
        let mut spec = json!(self);
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|_, value| !is_empty(value));
        }
        HealthyPodSpec {
            group: group.cloned(),
            image: self.image.clone(),
            architecture: self.architecture.clone(),
            spec,
            ..HealthyPodSpec::default()
        }
    }

    /// Fills in the derived fields. What would keep a pod from running is reported and left out, so
    /// that a pod which a failover needs can still be recreated.
    fn check(
        &mut self,
        interface: Interface,
        storage: Option<&ValidatedStorage>,
        errors: &mut Vec<Invalid>,
    ) {
        let metadata = &self.metadata;
        check_reserved(errors, "spec.podMetadata.labels", &metadata.labels);
        check_reserved(
            errors,
            "spec.podMetadata.annotations",
            &metadata.annotations,
        );
        let given = requirements(self.resources.clone());
        let limits = &mut self.resources.limits;
        check_memory_limit(errors, "spec.resources", Some(limits));
        limits.retain(|name, limit| name != "memory" || !is_unusable_memory_limit(limit));
        for (name, request, limit) in requests_above_limits(&given) {
            limits.remove(name);
            let problem =
                format!("requests.{name} ({request}) must be at most limits.{name} ({limit})");
            errors.push(Invalid::within("spec.resources", problem));
        }
        if self.tls.client == Client::Disabled && self.tls.server_secret.take().is_some() {
            let problem = "needs spec.tls.client: Mutual or ServerOnly";
            errors.push(Invalid::field("spec.tls.serverSecret", problem));
        }
        if self.tls.client != Client::Mutual && self.tls.client_ca_secret.take().is_some() {
            let problem = "needs spec.tls.client: Mutual";
            errors.push(Invalid::field("spec.tls.clientCASecret", problem));
        }
        self.scheduling = scheduling::validate(&self.placement, errors);
        self.template = pod_template::validate(self.pod_template.as_ref(), errors);
        self.interface_options = interface::validate(self, interface, storage, errors);
    }
}

/// Whether `value` is left out of the record and the hash.
pub(crate) fn is_empty(value: &Value) -> bool {
    value.is_null() || *value == json!({}) || *value == json!([])
}
