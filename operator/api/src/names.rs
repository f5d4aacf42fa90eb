//! Labels, annotations, condition types and limits shared by the operator, the chart and the tests.

/// The API group of both kinds.
pub const GROUP: &str = "standby.dev";
/// The only version served.
pub const VERSION: &str = "v1alpha1";

/// Label: the `StandbyCluster` an object belongs to.
pub const LABEL_CLUSTER: &str = "standby.dev/cluster";
/// Label: the node (pod name) an object belongs to.
pub const LABEL_INSTANCE: &str = "standby.dev/instance";
/// Label: the replica group an object belongs to.
pub const LABEL_GROUP: &str = "standby.dev/group";
/// Pod label: `primary`, `synchronous` or `replica`. Informational; no selector uses it.
pub const LABEL_ROLE: &str = "standby.dev/role";
/// Pod label: the `StandbyCluster` that a relay serves. Relay pods lack [`LABEL_CLUSTER`], so that
/// nothing which selects a cluster's pods takes them for nodes.
pub const LABEL_RELAY: &str = "standby.dev/relay";
/// Pod label that asks for a relay as a sidecar: `CLUSTER` or `CLUSTER.NAMESPACE`, or several of
/// those joined by `_`.
pub const LABEL_RELAY_FOR: &str = "standby.dev/relay-for";

/// Value of `app.kubernetes.io/name`.
pub const APP_NAME: &str = "standby";
/// Value of `app.kubernetes.io/managed-by` and of `endpointslice.kubernetes.io/managed-by`.
pub const MANAGED_BY: &str = "standby-operator";
/// Value of `app.kubernetes.io/component` on everything that belongs to nodes that may take over.
pub const COMPONENT_NODE: &str = "node";
/// Value of `app.kubernetes.io/component` on everything that belongs to nodes that never take over.
pub const COMPONENT_REPLICA: &str = "replica";
/// Value of `app.kubernetes.io/component` on everything that belongs to the per-host relay.
pub const COMPONENT_RELAY: &str = "relay";
/// Value of `app.kubernetes.io/component` on the operator itself.
pub const COMPONENT_OPERATOR: &str = "operator";

/// PVC annotation: the cluster ID under which the volume was created (V10).
pub const ANNOTATION_CLUSTER_ID: &str = "standby.dev/cluster-id";
/// PVC annotation: what the volume's data began with, as JSON.
pub const ANNOTATION_ORIGIN: &str = "standby.dev/origin";
/// PVC annotation of 0.10.0: hash of the `spec.bootstrap` that the volume's data began with.
pub const ANNOTATION_BOOTSTRAP: &str = "standby.dev/bootstrap";
/// PVC annotation: the storage class that the spec named. An admission webhook or a restore may have
/// given the PVC another, which must not make the operator replace it again and again.
pub const ANNOTATION_STORAGE_CLASS: &str = "standby.dev/storage-class";
/// Pod annotation: hash of the spec fields that affect the pod, used to detect outdated pods.
pub const ANNOTATION_BUILT_FROM: &str = "standby.dev/built-from";
/// Annotation: the keys that an object has from `spec.inheritedMetadata`, as JSON.
pub const ANNOTATION_INHERITED: &str = "standby.dev/inherited";
/// Pod annotation: the volume whose node affinity the pod carries.
pub const ANNOTATION_VOLUME: &str = "standby.dev/volume";
/// Pod and PVC annotation: the number of hosts that appeared able to run the node when the object
/// was created. It is set only under `spread.hosts: Required`.
pub const ANNOTATION_ELIGIBLE_HOSTS: &str = "standby.dev/eligible-hosts";
/// Pod and view annotation: the object had no owner, as after a restore, and the operator adopted it.
pub const ANNOTATION_ADOPTED: &str = "standby.dev/adopted";
/// Pod annotation, set to `true`: its clients need neither a certificate nor a password.
pub const ANNOTATION_NO_CREDENTIALS: &str = "standby.dev/no-credentials";
/// Certificate Secret annotation: when the certificate is due for renewal (RFC 3339).
pub const ANNOTATION_RENEW_AT: &str = "standby.dev/renew-at";
/// Annotation of the operator's Secret: the comma-separated users to which 0.10.0 has issued certificates.
pub const ANNOTATION_USERS: &str = "standby.dev/users";
/// Annotation of the CA's Secret, or of the operator's if the CA is the user's: the valid credentials of
/// declared users, as JSON.
pub const ANNOTATION_CREDENTIALS: &str = "standby.dev/credentials";
/// Cluster annotation, followed by the name of a declared user: a new value replaces its certificate.
pub const ANNOTATION_PREFIX_ROTATE: &str = "rotate.standby.dev/";
/// CA Secret annotation: the administrator sets it to `true` to rotate the CA.
pub const ANNOTATION_ROTATE_CA: &str = "standby.dev/rotate-ca";
/// CA Secret annotation: since when every certificate has been consistent with this CA (RFC 3339).
pub const ANNOTATION_CA_SETTLED: &str = "standby.dev/ca-settled-at";
/// CA Secret annotation: the administrator sets it to `true` to let a new cluster use a CA that the
/// operator did not create.
pub const ANNOTATION_USE_CA: &str = "standby.dev/use-ca";
/// CA Secret annotation: the value of [`ANNOTATION_REVOKE_CERTIFICATES`] that was last acted on.
pub const ANNOTATION_REVOCATION_STARTED: &str = "standby.dev/revocation-started";
/// CA Secret annotation: the value of [`ANNOTATION_REVOKE_CERTIFICATES`] whose CA was last dropped.
pub const ANNOTATION_REVOCATION_FINISHED: &str = "standby.dev/revocation-finished";
/// Pod annotation: when a revocation last changed the pod's certificates. The change makes the kubelet
/// update their files at once.
pub const ANNOTATION_CERTIFICATES_CHANGED: &str = "standby.dev/certificates-changed-at";
/// Request: replace the cluster's CAs within minutes, and so withdraw every certificate that they have
/// issued. Each new value, such as the current time, does that once.
pub const ANNOTATION_REVOKE_CERTIFICATES: &str = "standby.dev/revoke-certificates";
/// Request, `<pod>@<epoch>`: promote this node after a failure in `failover.mode: Manual`. Void in
/// any other epoch.
pub const ANNOTATION_PROMOTE: &str = "standby.dev/promote";
/// Request, `<pod>@<epoch>` or `any@<epoch>`: switch over to this node, or to the best candidate
/// (V8). Void in any other epoch.
pub const ANNOTATION_SWITCHOVER: &str = "standby.dev/switchover";
/// The target in [`ANNOTATION_SWITCHOVER`] that lets the operator choose.
pub const SWITCHOVER_ANY: &str = "any";
/// Request: approve the promotion of a node that may be missing acknowledged writes.
///
/// The value is JSON:
/// `{"cluster":"<namespace>/<name>","epoch":N,"node":"<pod>","losesUpTo":INDEX,"by":"…","why":"…"}`.
/// It is valid only for that cluster and epoch, and only if `losesUpTo` is at least the highest
/// index that the operator knows may be lost.
pub const ANNOTATION_ACCEPT_DATA_LOSS: &str = "standby.dev/accept-data-loss";
/// Request: approve the recovery of a lost view although a node is unreachable (V10).
///
/// The value is that of [`ANNOTATION_ACCEPT_DATA_LOSS`] without `node`. `losesUpTo` is needed only
/// if `status.options` lists it; `epoch` is the highest epoch that any node reports.
pub const ANNOTATION_ACCEPT_RECOVERY: &str = "standby.dev/accept-recovery";
/// Request, `<candidate>@<cluster uid>`: what a new cluster starts from. The candidate is `volumes`,
/// `archive/<cluster ID>`, `bootstrap` or `empty`. Void for any other resource.
pub const ANNOTATION_START_FROM: &str = "standby.dev/start-from";
/// Request: comma-separated names of pods that must not be given a role.
pub const ANNOTATION_FENCE: &str = "standby.dev/fence";
/// Request: comma-separated `<pod>@<pod uid>` entries to recreate. The primary is switched over
/// first.
pub const ANNOTATION_RESTART: &str = "standby.dev/restart";
/// Request: verify every copy now. Each new value, such as the current time, starts one scrub.
pub const ANNOTATION_SCRUB: &str = "standby.dev/scrub";
/// Request, `true`: the operator keeps reporting status but changes nothing.
pub const ANNOTATION_PAUSED: &str = "standby.dev/paused";
/// `StandbyView` annotation, written atomically with the view: every approved data loss and
/// recovery, in the JSON form of `status.dataLoss`.
pub const ANNOTATION_LOSSES: &str = "standby.dev/data-loss";
/// `StandbyView` annotation, written atomically with the view: the format level that nodes may use
/// in their logs and snapshots. If it is absent or below 5, the level is 5.
pub const ANNOTATION_LEVEL: &str = "standby.dev/level";

/// The field manager of the plugin, and of each `kubectl annotate` that the status or the manual shows.
/// Flux removes the fields of every manager whose name begins with `kubectl`, and so would lift a pause.
pub const MANAGER_REQUESTS: &str = "standby-plugin";

/// Finalizer that protects the `StandbyView` while its cluster exists, and the `StandbyCluster`
/// until its volumes are released.
pub const FINALIZER_VIEW: &str = "standby.dev/view";

/// Maximum length of a `StandbyCluster` name; pod names and label values are derived from it.
pub const CLUSTER_NAME_LENGTH_MAX: usize = 40;
/// Maximum number of nodes that may take over, and of nodes in one replica group.
pub const INSTANCES_MAX: i32 = 9;
/// Maximum number of nodes in a cluster, including its replica groups.
pub const NODES_MAX: i32 = 30;
/// Maximum number of replica groups.
pub const GROUPS_MAX: i32 = 6;
/// Maximum length of a replica group's name.
pub const GROUP_NAME_LENGTH_MAX: usize = 15;
/// Maximum length of `status.replicaGroups`, which includes groups that are being removed, and of
/// each group's `nodes`.
pub const GROUP_ROWS_MAX: usize = 16;
/// Maximum length of `status.failovers`.
pub const FAILOVERS_MAX: usize = 10;
/// Maximum length of `status.scrubs`.
pub const SCRUB_ROWS_MAX: usize = 64;
/// Maximum length of `status.scrubs[].findings`.
pub const FINDINGS_MAX: usize = 4;
/// Maximum length of `status.next`.
pub const NEXT_MAX: usize = 16;
/// Maximum length of `status.orders`.
pub const ORDERS_MAX: usize = 10;
/// Maximum length of `status.options`.
pub const OPTIONS_MAX: usize = 16;
/// Maximum length of `status.dataLoss`. Entries are never dropped, so further approvals are refused
/// once it is reached.
pub const LOSSES_MAX: usize = 32;

/// Condition: every node is healthy and the cluster is available and safe.
pub const CONDITION_READY: &str = "Ready";
/// Condition: writes are being accepted.
pub const CONDITION_AVAILABLE: &str = "Available";
/// Condition: a failover now would lose no acknowledged write.
pub const CONDITION_SAFE: &str = "Safe";
/// Condition: the operator is changing something.
pub const CONDITION_RECONCILING: &str = "Reconciling";
/// Condition: the operator cannot make progress without manual intervention.
pub const CONDITION_STALLED: &str = "Stalled";
/// Condition: every node of every replica group is reachable and caught up. It does not affect
/// `Ready`, and is absent without groups.
pub const CONDITION_GROUPS_IN_SYNC: &str = "GroupsInSync";
/// Condition: every selected host runs a ready relay. It does not affect `Ready`, and is absent
/// without `spec.relay`.
pub const CONDITION_RELAY_READY: &str = "RelayReady";
/// Condition: a ZEO import has begun and not finished. Absent otherwise, and not part of `Ready`.
pub const CONDITION_IMPORTING: &str = "Importing";
/// Condition: the database works, but needs attention. Absent otherwise, and not part of `Ready`.
pub const CONDITION_STORAGE_WARNING: &str = "StorageWarning";
/// Condition: the Service `NAME-ha` or `NAME-nodes` cannot be written. It does not affect `Ready`,
/// and is absent otherwise.
pub const CONDITION_SERVICE_REFUSED: &str = "ServiceRefused";
/// Condition: a node is much slower than its peers. Absent otherwise, and not part of `Ready`.
pub const CONDITION_SLOW_NODES: &str = "SlowNodes";
/// Condition: a copy is damaged, or two copies differ. Absent otherwise.
pub const CONDITION_DATA_DAMAGED: &str = "DataDamaged";

/// Whether `name` can be a part of the names of pods and Services, and has at most `max` characters.
#[must_use]
pub fn is_valid(name: &str, max: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
        && !name.ends_with('-')
        && name.len() <= max
}
