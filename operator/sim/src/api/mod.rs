//! The simulated API server and the objects it stores. `calls` handles requests, `watch` feeds the
//! operators' caches.

mod calls;
mod watch;

use std::collections::BTreeMap;
use std::rc::Rc;

use standby_api::{DataLoss, GroupStatus, ReplicaGroup, StandbyCluster, StandbyViewSpec};
use standby_core::{Epoch, View};
use standby_operator_core::model::Container;

use crate::operator::CacheUpdate;
use crate::profile::{GroupProfile, Profile};
use crate::time::Time;
use crate::workload::Workload;
use crate::world::World;

use calls::Pending;
pub use calls::{ActorCall, ApiRequest, Call, Purpose, Response, ViewWrite};

/// A Pod object.
#[derive(Clone, Debug, Default)]
pub struct Pod {
    pub uid: String,
    /// The host it is scheduled on.
    pub host: Option<usize>,
    pub ip: Option<u32>,
    /// When its deletion was requested.
    pub deleting: Option<Time>,
    /// The value of the role label.
    pub role: Option<String>,
    pub container: Container,
    /// The phase is `Succeeded` or `Failed`.
    pub finished: bool,
    /// Hash of the spec it was created from.
    pub built_from: Option<String>,
}

/// A PersistentVolumeClaim object.
#[derive(Clone, Debug, Default)]
pub struct Pvc {
    pub uid: String,
    /// Index into `World::volumes`, once bound.
    pub volume: Option<usize>,
    /// For a local volume, the host it is pinned to.
    pub host: Option<usize>,
    pub deleting: bool,
    /// Has an owner reference to the cluster, and so is deleted with it.
    pub owned: bool,
    /// The requested size.
    pub bytes: u64,
}

/// A Kubernetes Node object.
#[derive(Clone, Debug)]
pub struct HostObject {
    pub exists: bool,
    pub ready: bool,
    pub cordoned: bool,
}

/// The `StandbyView` object.
#[derive(Clone, Debug)]
pub struct ViewObject {
    pub spec: StandbyViewSpec,
    pub annotations: Option<BTreeMap<String, String>>,
    /// The resourceVersion.
    pub version: u64,
}

/// The pod name and IP address behind the read-write Service.
pub type Target = Option<(String, u32)>;

/// Everything the API server stores.
#[derive(Clone, Debug)]
pub struct Objects {
    /// The latest resourceVersion.
    pub version: u64,
    pub cluster: Rc<StandbyCluster>,
    pub view: Option<ViewObject>,
    /// The leader election Lease: holder, duration and resourceVersion.
    pub lease: Option<(String, standby_core::Micros, u64)>,
    pub pods: Rc<BTreeMap<String, Pod>>,
    pub pvcs: Rc<BTreeMap<String, Pvc>>,
    pub hosts: Rc<Vec<HostObject>>,
    /// The read-write EndpointSlice and its resourceVersion.
    pub slice: Option<(Target, u64)>,
}

/// Every approved data loss. The real operator stores the list both with the view and in the
/// cluster's status, so it survives the loss of either.
pub type Losses = Vec<DataLoss>;

impl Objects {
    /// The resourceVersion of the read-write EndpointSlice.
    pub fn slice_version(&self) -> Option<u64> {
        self.slice.as_ref().map(|(_, version)| *version)
    }
}

/// The API server and the faults that currently affect it.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent faults")]
pub struct Api {
    pub up: bool,
    /// While down, calls hang instead of being refused.
    pub hung: bool,
    /// Upper bound of the extra latency of a call.
    pub slow: Time,
    /// Watches deliver no events.
    pub watches_stuck: bool,
    /// What lists return from the watch cache while watches are stuck.
    stale: Option<[CacheUpdate; 6]>,
    /// The time of the last restart. Responses to earlier calls are lost.
    restarted_at: Time,
    pub objects: Objects,
    /// The last view recorded in each epoch, with the time of the write.
    pub views: BTreeMap<Epoch, (View, Time)>,
    /// Views whose epoch was reused after a restore of the store.
    pub superseded_views: Vec<View>,
    pub losses: Losses,
    /// `status.replicaGroups`, the only part of the status that is stored.
    pub group_status: Vec<GroupStatus>,
    /// The status's commit index.
    pub committed_status: Option<Box<standby_api::CommittedStatus>>,
    pub committed_written_at: crate::time::Time,
    /// The operator has removed its finalizer from the cluster.
    pub released: bool,
    /// A backup of the store.
    pub backup: Option<Objects>,
    calls: BTreeMap<u64, Pending>,
    next_call: u64,
    next_uid: u64,
    watch_sequence: u64,
    notified: Option<Objects>,
}

/// The entry of `spec.replicaGroups` for a group of this size.
pub fn group_spec(group: &GroupProfile, instances: usize) -> ReplicaGroup {
    let promotion = if group.never_promoted {
        "Never"
    } else {
        "Candidate"
    };
    let object =
        serde_json::json!({"name": group.name, "instances": instances, "promotion": promotion});
    serde_json::from_value(object).expect("the simulated group is valid")
}

fn resource(profile: &Profile, interface: &str) -> StandbyCluster {
    let durability = if profile.available {
        "Available"
    } else {
        "Strict"
    };
    let mode = if profile.manual {
        "Manual"
    } else {
        "Automatic"
    };
    let groups = profile
        .groups
        .iter()
        .map(|group| group_spec(group, group.instances));
    let object = serde_json::json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "apps", "uid": profile.cluster_id, "generation": 1},
        "spec": {
            "interface": interface,
            "instances": profile.instances,
            "synchronousStandbys": profile.standbys,
            "durability": durability,
            "failover": {"mode": mode},
            "storage": {"size": "1Gi"},
            "hibernated": profile.starts_hibernated,
            "replicaGroups": groups.collect::<Vec<_>>(),
        },
    });
    serde_json::from_value(object).expect("the simulated StandbyCluster is valid")
}

impl Api {
    /// An API server that stores the `StandbyCluster` and the hosts.
    pub fn new(profile: &Profile, interface: &str) -> Self {
        let host = HostObject {
            exists: true,
            ready: true,
            cordoned: false,
        };
        Self {
            up: true,
            hung: false,
            slow: 0,
            watches_stuck: false,
            stale: None,
            restarted_at: 0,
            objects: Objects {
                version: 1,
                cluster: Rc::new(resource(profile, interface)),
                view: None,
                lease: None,
                pods: Rc::default(),
                pvcs: Rc::default(),
                hosts: Rc::new(vec![host; profile.hosts]),
                slice: None,
            },
            views: BTreeMap::new(),
            superseded_views: Vec::new(),
            losses: Losses::new(),
            group_status: Vec::new(),
            committed_status: None,
            committed_written_at: 0,
            released: false,
            backup: None,
            calls: BTreeMap::new(),
            next_call: 0,
            next_uid: 0,
            watch_sequence: 0,
            notified: None,
        }
    }

    /// The view with the highest epoch ever recorded, even if a restore has since removed it.
    pub fn newest(&self) -> Option<&View> {
        self.views.last_key_value().map(|(_, (view, _))| view)
    }

    /// The operator that is waiting for call `id`.
    pub fn caller(&self, id: u64) -> Option<usize> {
        self.calls.get(&id).map(|call| call.which)
    }

    pub fn recorded(&self) -> Option<View> {
        let object = self.objects.view.as_ref()?;
        Some(View::try_from(&object.spec).expect("the API server only admits valid views"))
    }

    fn bump(&mut self) -> u64 {
        self.objects.version += 1;
        self.objects.version
    }

    fn uid(&mut self, kind: &str) -> String {
        self.next_uid += 1;
        format!("{kind}-{}", self.next_uid)
    }

    fn pods(&mut self) -> &mut BTreeMap<String, Pod> {
        Rc::make_mut(&mut self.objects.pods)
    }

    fn pvcs(&mut self) -> &mut BTreeMap<String, Pvc> {
        Rc::make_mut(&mut self.objects.pvcs)
    }

    /// Names of the pods that wait for a host.
    pub fn unscheduled(&self) -> Vec<String> {
        let is_pending = |pod: &Pod| pod.host.is_none() && pod.deleting.is_none();
        let pods = self.objects.pods.iter();
        pods.filter(|(_, pod)| is_pending(pod))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Whether pods can be scheduled on `host`.
    pub fn host_ready(&self, host: usize) -> bool {
        let object = &self.objects.hosts[host];
        object.exists && object.ready && !object.cordoned
    }

    pub fn pods_on(&self, host: usize) -> usize {
        self.objects
            .pods
            .values()
            .filter(|pod| pod.host == Some(host))
            .count()
    }

    pub fn bind_pod(&mut self, name: &str, host: usize) {
        if let Some(pod) = self.pods().get_mut(name) {
            pod.host = Some(host);
        }
    }

    pub fn bind_pvc(&mut self, name: &str, uid: &str, volume: usize, host: Option<usize>) {
        if let Some(pvc) = self.pvcs().get_mut(name).filter(|pvc| pvc.uid == uid) {
            pvc.volume = Some(volume);
            pvc.host = host;
        }
    }

    /// Applies a kubelet's status update for a pod. Returns whether the object changed.
    pub fn pod_status(&mut self, name: &str, uid: &str, ip: u32, container: Container) -> bool {
        let Some(known) = self.objects.pods.get(name).filter(|pod| pod.uid == uid) else {
            return false;
        };
        if known.container == container && known.ip == Some(ip) {
            return false;
        }
        let pod = self.pods().get_mut(name).expect("checked above");
        pod.container = container;
        pod.ip = Some(ip);
        true
    }

    /// Removes the Pod object if its UID matches.
    pub fn remove_pod(&mut self, name: &str, uid: &str) {
        if self
            .objects
            .pods
            .get(name)
            .is_some_and(|pod| pod.uid == uid)
        {
            self.pods().remove(name);
        }
    }

    /// Applies the node controller's status for a host. Returns whether the object changed.
    pub fn host_status(&mut self, host: usize, ready: bool, exists: bool) -> bool {
        let known = &self.objects.hosts[host];
        if known.ready == ready && known.exists == exists {
            return false;
        }
        let object = &mut Rc::make_mut(&mut self.objects.hosts)[host];
        object.ready = ready;
        object.exists = exists;
        true
    }

    /// Marks the pods of an unreachable host for deletion. Returns whether there were any.
    pub fn evict(&mut self, host: usize, now: Time) -> bool {
        let evictable = |pod: &&Pod| pod.host == Some(host) && pod.deleting.is_none();
        if !self.objects.pods.values().any(|pod| evictable(&pod)) {
            return false;
        }
        for pod in self.pods().values_mut() {
            if pod.host == Some(host) && pod.deleting.is_none() {
                pod.deleting = Some(now);
            }
        }
        true
    }

    /// Restores the view, the Lease and the EndpointSlice from `backup`. With `lost`, the view is
    /// deleted instead. With `reset_version`, the resourceVersion counter goes back as well.
    pub fn restore(&mut self, backup: &Objects, lost: bool, reset_version: bool) {
        self.objects.view = if lost { None } else { backup.view.clone() };
        self.objects.lease.clone_from(&backup.lease);
        self.objects.slice.clone_from(&backup.slice);
        if reset_version {
            self.objects.version = backup.version;
        } else {
            self.objects.version += 1_000;
        }
    }

    /// Removes deleted PVCs that no pod uses any more, and returns their volumes.
    fn remove_unused_pvcs(&mut self) -> Vec<usize> {
        let pods = &self.objects.pods;
        let unused: Vec<String> = self
            .objects
            .pvcs
            .iter()
            .filter(|(name, pvc)| pvc.deleting && !pods.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect();
        let mut volumes = Vec::new();
        for name in unused {
            let pvc = self.pvcs().remove(&name).expect("just listed");
            volumes.extend(pvc.volume);
        }
        volumes
    }
}

impl<W: Workload> World<W> {
    /// Restarts the API server. Calls in flight may or may not take effect, and their responses are
    /// lost.
    pub fn restart_api_server(&mut self) {
        self.api.restarted_at = self.now;
    }

    /// Destroys a volume permanently.
    pub fn destroy_volume(&mut self, at: usize) {
        let volume = &mut self.volumes[at];
        volume.gone = true;
        self.report.volumes_lost += 1;
        let node = volume.node.clone();
        self.note(|| format!("the volume of {node} is destroyed"));
        self.history.retired.insert(node);
    }
}
