//! A simulated Kubernetes with one `StandbyCluster`, managed by the real `Reconciler`.
//!
//! A test edits the resource or injects a fault ([`inputs`]), and lets time pass in steps. In each step:
//!
//! 1. The [`operator`] makes one plan, and the [`api_server`] executes its effects. Caches never lag. The
//!    response to a view write arrives in the next step, so that a fault can strike between recording a view
//!    and pushing it.
//! 2. The [`kubelets`] terminate, schedule and start pods.
//! 3. A client sends one write to every primary. The [`nodes`] are simplified: they adopt views by the real
//!    rules, but replicate instantly. A primary whose [`capacity`] is used up refuses the write, and a
//!    follower whose disk is full does not acknowledge it.
//!
//! The operator sees only its [`observation`] of this state, or the [`objects`] that stand for it.
//! Every plan is checked against the
//! [`invariants`], which read the state itself, and is added to the [`transcript`]. The [`feed`] connects two
//! simulations as sites.
//!
//! Nothing here is random or concurrent, and a simulation can be cloned to explore several futures. Real nodes,
//! lagging caches and lost messages are the subject of `operator/sim`.

mod access;
mod api_server;
mod capacity;
mod feed;
mod inputs;
mod invariants;
mod kubelets;
mod nodes;
mod objects;
mod observation;
pub mod operator;
mod state;
mod transcript;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod as TaskObject;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;
use standby_api::reasons::Phase;
use standby_api::{Interface, StandbyCluster, StandbyClusterStatus, StandbyView};
use standby_core::credentials::Credential;
use standby_core::{Micros, View};
use standby_operator_core::backup::ArchiverConfig;
use standby_operator_core::model::{BackupFacts, Event, NodeReport, RelayHosts};
use standby_operator_core::observe::FirstSeen;
use standby_operator_core::reconciler::Round;
use standby_operator_core::reconciler::balance::Balance;
use standby_operator_core::reconciler::fleet::Standing;
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::spec::ledger::Ledger;
use standby_operator_core::spec::users::Users;
use standby_operator_core::spec::validate::ValidatedCluster;

pub use self::capacity::{MIB, ResourceQuota, Store};
pub use self::objects::container_status;
use self::operator::{Operator, resource, valid_spec};
pub use self::state::{Host, Pod, Pvc, Volume, Write, WriteCounts};

/// The simulated time that a step takes.
pub const STEP_MS: u64 = 1_500;
/// A cluster that has not settled after this many steps never will.
const STEPS_MAX: usize = 120;
/// A cluster has settled after this many steps without a change. That outlasts all but the longest
/// timeouts.
const SETTLED_STEPS: usize = 12;

/// The simulated cluster, its operator and the transcript so far.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Sim {
    pub operator: Operator,
    /// The other clusters of the same operator, and this one, as its cache shows them.
    pub fleet: Vec<Standing>,
    /// The roles of those clusters, by namespace.
    pub balance: Balance<String>,
    /// The responses that the operator has not received yet.
    view_response: Option<Box<StandbyView>>,
    endpoint_responses: Vec<Family>,
    /// The last report that the operator has received from each node's present pod.
    last_reports: BTreeMap<String, NodeReport>,

    // The Kubernetes objects. Pods and PVCs have the name of their node.
    pub resource: StandbyCluster,
    /// When the operator last wrote the status of the resource.
    pub status_at: Micros,
    pub view: Option<Box<StandbyView>>,
    pub pods: BTreeMap<String, Pod>,
    pub pvcs: BTreeMap<String, Pvc>,
    pub volumes: BTreeMap<String, Volume>,
    pub hosts: BTreeMap<String, Host>,
    /// When each host that was down became ready again.
    recovered_at: BTreeMap<String, Micros>,
    /// The zone of each host that has one.
    pub zones: BTreeMap<String, String>,
    /// The pod behind the read-write Service.
    pub published: Option<String>,
    pub archiver_image: Option<String>,
    /// What the operator last sent to the archiver.
    pub archiver: Option<ArchiverConfig>,
    pub backups: BackupFacts,
    /// The pods that archive, survey and restore, as the operator has created them.
    pub task_pods: BTreeMap<Task, TaskObject>,
    /// Set if the operator derives its facts from Kubernetes objects, which is slower.
    pub first_seen: Option<FirstSeen>,
    /// The status of the relay's `DaemonSet`.
    pub relay_hosts: Option<RelayHosts>,
    /// The `NetworkPolicy`s, by their name. They are kept only while any clients need no credentials.
    pub policies: BTreeMap<String, NetworkPolicy>,
    /// The ledger of the users' credentials, as it is stored.
    pub ledger: Ledger,
    /// The credential in each user's Secret.
    pub user_secrets: BTreeMap<String, Credential>,
    /// The source of UIDs, volume IDs and run numbers.
    pub counter: u32,

    /// Pods with these names, images, node selector values or storage classes never start.
    pub broken: BTreeSet<String>,
    /// The API server refuses pods with these images.
    pub refused: BTreeSet<String>,
    /// The hashes of the specs of which it has refused to create a pod.
    pub refused_specs: BTreeSet<String>,
    /// The Secrets and `ConfigMap`s that do not exist. A pod that mounts one stays in `ContainerCreating`.
    pub missing_secrets: BTreeSet<String>,
    /// Whether the API server refuses to write a `NetworkPolicy`.
    pub refuses_policies: bool,
    /// The storage classes that do not exist.
    pub missing_classes: BTreeSet<String>,
    /// The nodes that the operator cannot reach.
    pub partitioned: BTreeSet<String>,
    /// Those of them that reach each other, but no other node. See [`Self::isolate`].
    isolated: BTreeSet<String>,
    /// The nodes whose messages do not reach the primary, and since when. The other direction works.
    pub muted: BTreeMap<String, Micros>,
    /// Whether new volumes are tied to the host they were created on.
    pub local_volumes: bool,
    /// Whether the hosts are a cloud provider's.
    pub in_cloud: bool,
    /// Whether the scheduler applies the pods' spread constraint. Otherwise no two pods share a host.
    pub shares_hosts: bool,
    /// The hosts that a selector of an admission webhook excludes, which the operator cannot see.
    pub excluded_hosts: BTreeSet<String>,
    /// Whether a node that has data receives writes only while the primary waits for it.
    pub replicas_lag: bool,
    /// The size of the database on every node. [`Volume::used_bytes`] adds to it on one.
    pub store: Store,
    /// The namespace's quotas, in the order in which the API server checks them.
    pub quotas: Vec<ResourceQuota>,
    /// The highest memory limit that fits a host, for the hosts that are short of memory.
    pub host_memory: BTreeMap<String, u64>,
    /// Whether other pods have taken the CPU of all hosts, so that no further pod is scheduled.
    pub hosts_lack_cpu: bool,
    /// How long a host takes to pull an image for the first time.
    pub pull_ms: u64,
    /// The hosts and the images with which they have started a container.
    pulled: BTreeSet<(String, String)>,
    /// Whether the storage classes have `allowVolumeExpansion`.
    pub allows_expansion: bool,
    /// Whether a file system grows only when a new pod mounts it.
    pub expands_offline: bool,
    /// Whether the API server refuses to expand a PVC.
    pub refuses_expansion: bool,
    /// Whether the primary uses up its CPU limit.
    pub is_throttled: bool,
    /// Whether a survey ends at once, and finds no archive.
    pub finishes_surveys: bool,
    /// Whether the test means to submit a spec that the operator rejects.
    pub allows_invalid_spec: bool,

    /// The primary's log when it last acknowledged a write.
    pub acknowledged: Vec<Write>,
    /// The declared users in the store, which a primary applies together with a write.
    pub users: Option<Arc<Users>>,
    pub writes: WriteCounts,
    /// Whether the last write succeeded.
    pub has_written: bool,
    written_at: Micros,
    /// The images with which a container has started.
    started: BTreeSet<String>,
    /// The number of pods that the operator has deleted, including archivers.
    pub pod_deletions: u32,
    /// The node and the reason of each PVC deletion that the operator has planned.
    pub pvc_deletions: Vec<String>,
    /// The most recent plan and its observation.
    round: Option<Arc<Round>>,
    /// The Events that the operator emitted in the last step.
    pub events: Vec<Event>,
    /// Whether anything has changed in the current step, apart from the logs.
    changed: bool,
    /// The transcript so far.
    pub text: String,
    /// The transcript of the most recent plan.
    pub last: String,
}

impl Sim {
    /// A healthy cluster on five hosts.
    pub fn new(instances: i32) -> Self {
        let mut sim = Self::create(instances, 5);
        sim.settle();
        sim.clear_transcript();
        sim
    }

    /// A newly created cluster without pods.
    pub fn create(instances: i32, hosts: u32) -> Self {
        let mut sim = Self::with_spec(&valid_spec(), hosts);
        sim.scale(instances);
        sim
    }

    pub fn with_spec(spec: &Value, hosts: u32) -> Self {
        let mut resource = resource("c0ffee", spec);
        resource.status = Some(StandbyClusterStatus::default());
        Self {
            resource,
            status_at: Micros(0),
            hosts: (1..=hosts)
                .map(|number| (format!("host-{number}"), Host::Ready))
                .collect(),
            operator: Operator::default(),
            fleet: Vec::new(),
            balance: Balance::new(false),
            zones: BTreeMap::new(),
            view_response: None,
            endpoint_responses: Vec::new(),
            last_reports: BTreeMap::new(),
            recovered_at: BTreeMap::new(),
            view: None,
            pods: BTreeMap::new(),
            pvcs: BTreeMap::new(),
            volumes: BTreeMap::new(),
            published: None,
            archiver_image: None,
            archiver: None,
            backups: BackupFacts::default(),
            task_pods: BTreeMap::new(),
            first_seen: None,
            relay_hosts: None,
            policies: BTreeMap::new(),
            ledger: Ledger::default(),
            user_secrets: BTreeMap::new(),
            counter: 0,
            broken: BTreeSet::new(),
            refused: BTreeSet::new(),
            refused_specs: BTreeSet::new(),
            missing_secrets: BTreeSet::new(),
            refuses_policies: false,
            missing_classes: ["missing".to_owned()].into(),
            partitioned: BTreeSet::new(),
            isolated: BTreeSet::new(),
            muted: BTreeMap::new(),
            local_volumes: false,
            in_cloud: false,
            shares_hosts: false,
            excluded_hosts: BTreeSet::new(),
            replicas_lag: false,
            store: Store::default(),
            quotas: Vec::new(),
            host_memory: BTreeMap::new(),
            hosts_lack_cpu: false,
            pull_ms: 0,
            pulled: BTreeSet::new(),
            allows_expansion: true,
            expands_offline: false,
            refuses_expansion: false,
            is_throttled: false,
            finishes_surveys: true,
            allows_invalid_spec: false,
            acknowledged: Vec::new(),
            users: None,
            writes: WriteCounts::default(),
            has_written: false,
            written_at: Micros(0),
            started: BTreeSet::new(),
            pod_deletions: 0,
            pvc_deletions: Vec::new(),
            round: None,
            events: Vec::new(),
            changed: false,
            text: String::new(),
            last: String::new(),
        }
    }

    /// Runs one step, and returns whether anything changed.
    pub fn step(&mut self) -> bool {
        self.changed = false;
        self.reconcile();
        self.run_kubelets();
        self.write();
        self.run_scrubs();
        self.changed
    }

    /// Steps until nothing changes any more, and returns the final phase.
    pub fn settle(&mut self) -> Phase {
        self.settle_with(|_| {});
        self.phase()
    }

    /// Like [`Self::settle`], and calls `inspect` after each step. Returns the number of steps until the last
    /// change.
    pub fn settle_with(&mut self, mut inspect: impl FnMut(&Self)) -> usize {
        let mut last_change = 0;
        for step in 1..=STEPS_MAX {
            if self.step() {
                last_change = step;
            }
            inspect(self);
            if step - last_change >= SETTLED_STEPS {
                return last_change;
            }
        }
        panic!("the cluster never settles:\n{}", self.text);
    }

    #[track_caller]
    pub fn settle_in(&mut self, phase: Phase) {
        assert_eq!(self.settle(), phase, "{}", self.text);
    }

    /// Settles, and returns whether a write succeeds then.
    pub fn takes_writes(&mut self) -> bool {
        self.settle();
        self.write().is_some()
    }

    pub fn now(&self) -> Micros {
        self.operator.now
    }

    /// The spec that the operator has in effect.
    pub fn spec(&self) -> &Arc<ValidatedCluster> {
        self.operator.reconciler.spec().cluster().expect("a spec")
    }

    /// Whether the status records a pod spec for the replica group, or the cluster itself, to return to.
    pub fn has_healthy_spec(&self, group: Option<&String>) -> bool {
        let rollout = self.status().rollout.iter();
        let mut specs = rollout.flat_map(|rollout| &rollout.last_healthy);
        specs.any(|spec| spec.group.as_ref() == group)
    }

    pub fn is_etcd(&self) -> bool {
        self.resource.spec.interface == Interface::Etcd
    }

    /// Whether the operator is waiting for the response to a view write, and so has not updated the status.
    pub fn is_writing_view(&self) -> bool {
        self.view_response.is_some()
    }

    pub fn round(&self) -> &Round {
        self.round.as_ref().expect("a plan")
    }

    pub fn phase(&self) -> Phase {
        self.round().plan.phase
    }

    pub fn status(&self) -> &StandbyClusterStatus {
        self.resource.status.as_ref().expect("a status")
    }

    /// A condition as `Status/Reason`.
    pub fn condition(&self, kind: &str) -> String {
        let found = self.find_condition(kind);
        format!("{}/{}", found.status, found.reason)
    }

    pub fn find_condition(&self, kind: &str) -> &Condition {
        let mut conditions = self.status().conditions.iter();
        let found = conditions.find(|condition| condition.type_ == kind);
        found.expect("the condition")
    }

    pub fn recorded(&self) -> Option<View> {
        let object = self.view.as_ref()?;
        Some(View::try_from(&object.spec).expect("a valid view"))
    }

    pub fn primary(&self) -> String {
        self.recorded().expect("a view is recorded").primary.name
    }

    /// The names of the nodes that the resource asks for, including those of its groups.
    pub fn specified_nodes(&self) -> Vec<String> {
        let spec = &self.resource.spec;
        let own = (1..=spec.instances).map(|serial| format!("db-{serial}"));
        let members = spec.replica_groups.iter().flat_map(|group| {
            (1..=group.instances).map(|serial| format!("db-{}-{serial}", group.name))
        });
        own.chain(members).collect()
    }

    /// The host that runs a node's pod.
    pub fn host_of(&self, name: &str) -> String {
        self.pods[name].host.clone().expect("the pod is scheduled")
    }

    pub fn pods_with(&self, image: &str) -> Vec<&str> {
        let pods = self.pods.iter().filter(|(_, pod)| pod.image == image);
        pods.map(|(name, _)| name.as_str()).collect()
    }

    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }
}
