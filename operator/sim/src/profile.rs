//! The parameters of a run: cluster spec, infrastructure and fault rates.

use std::ops::Range;

use standby_operator_core::spec::groups::member_of;

use crate::rng::Rng;
use crate::time::{MS, SECOND, Time};

/// A replica group, in a location of its own.
#[derive(Clone, Debug)]
pub struct GroupProfile {
    pub name: &'static str,
    /// The initial number of members.
    pub instances: usize,
    /// `promotion: Never`.
    pub never_promoted: bool,
    /// The hosts of its location, which run no other node.
    pub hosts: Range<usize>,
    /// One-way latency to the home.
    pub distance: Time,
}

/// Parameters drawn from the seed at the start of a run.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent parameters")]
pub struct Profile {
    /// The UID of the `StandbyCluster`.
    pub cluster_id: String,
    /// `spec.instances`.
    pub instances: usize,
    /// `spec.synchronousStandbys`.
    pub standbys: usize,
    /// Number of hosts. Those of the home come first, then those of each group.
    pub hosts: usize,
    /// Number of zones that the home's hosts are spread over.
    pub zones: usize,
    pub clients: usize,
    /// Every other etcd client connects to any node, which forwards its requests.
    pub forwarding: bool,
    /// The leader names its host in the Lease, as older operators do not, so that the other one
    /// can take over early.
    pub early_takeover: bool,
    /// Scales the delay between a client's requests.
    pub think_time: Time,
    /// `durability: Available`.
    pub available: bool,
    /// `failover.mode: Manual`.
    pub manual: bool,
    /// Volumes are pinned to their host.
    pub local_volumes: bool,
    /// Maximum fsync latency of a healthy disk.
    pub sync: Time,
    /// Number of log entries retained for followers.
    pub retained_entries: u64,
    /// Maximum restart backoff of a crashing container.
    pub restart_backoff: Time,
    /// Maximum delay of an API server watch event.
    pub watch_lag: Time,
    /// Maximum clock drift, in parts per million.
    pub drift_ppm: u64,
    /// Clocks may drift by more than read leases tolerate. Stale reads are then possible with
    /// leases; lost writes are not.
    pub excessive_drift: bool,
    /// The processes with `reads: Leased`, as a bit mask over their run numbers modulo 64. A restart
    /// can therefore change a node's setting.
    pub leasing_runs: u64,
    /// Typical interval between faults.
    pub fault_interval: Time,
    /// The duration of each storm.
    pub storm_duration: Time,
    /// Per mille chance that the administrator makes a request on each visit during a storm.
    pub admin_permille: u64,
    /// The cluster is created with `hibernated: true`.
    pub starts_hibernated: bool,
    /// Faults are injected while the first view is being recorded.
    pub faults_during_bootstrap: bool,
    /// Minimum latency between two hosts; zero in most runs.
    pub distance: Time,
    /// `spec.replicaGroups`.
    pub groups: Vec<GroupProfile>,
}

impl Profile {
    /// Adds one or two groups. The first one never takes over.
    pub fn add_groups(&mut self, rng: &mut Rng) {
        let count = if rng.permille(400) { 2 } else { 1 };
        for name in ["east", "west"].into_iter().take(count) {
            let is_first = self.groups.is_empty();
            // A single instance has different durability guarantees, so it stays the only candidate.
            let never_promoted = is_first || self.instances == 1 || rng.permille(500);
            let hosts = self.hosts..self.hosts + 1 + rng.index(2);
            self.hosts = hosts.end;
            let distance_max = if never_promoted { 200 * MS } else { 60 * MS };
            self.groups.push(GroupProfile {
                name,
                instances: usize::from(is_first) + 1 + rng.index(2),
                never_promoted,
                hosts,
                distance: rng.between(5 * MS, distance_max),
            });
        }
    }

    /// The group whose location has this host.
    pub fn group_at(&self, host: usize) -> Option<usize> {
        self.groups
            .iter()
            .position(|group| group.hosts.contains(&host))
    }

    /// The group of the pod or PVC `name`.
    pub fn group_of(&self, name: &str) -> Option<usize> {
        let (group, _) = member_of("db", name)?;
        self.groups
            .iter()
            .position(|candidate| candidate.name == group)
    }

    /// Whether the node `name` belongs to a group that never takes over.
    pub fn is_never_promoted(&self, name: &str) -> bool {
        self.group_of(name)
            .is_some_and(|at| self.groups[at].never_promoted)
    }

    /// The groups that never take over.
    pub fn never_promoted_groups(&self) -> Vec<usize> {
        let all = 0..self.groups.len();
        all.filter(|at| self.groups[*at].never_promoted).collect()
    }

    /// Whether the placement of the pod `name` allows `host`.
    pub fn may_run(&self, name: &str, host: usize) -> bool {
        self.group_of(name) == self.group_at(host)
    }

    /// The maximum drift of any clock in this run, in parts per million.
    pub fn max_drift_ppm(&self) -> u64 {
        if self.excessive_drift {
            250_000
        } else {
            self.drift_ppm
        }
    }

    /// Whether the process with this run number has `reads: Leased`.
    pub fn leases_reads(&self, run: u64) -> bool {
        (self.leasing_runs >> (run % 64)) & 1 == 1
    }

    /// Whether reads may be stale. Only leases depend on the clocks (V5).
    pub fn allows_stale_reads(&self) -> bool {
        self.excessive_drift && self.leasing_runs != 0
    }

    /// A profile for scripts: one host per node, fast disks and links, and no random clients.
    pub fn scripted(seed: u64, rng: &mut Rng, instances: usize) -> Self {
        Self {
            instances,
            hosts: instances,
            zones: 1,
            clients: 0,
            available: false,
            retained_entries: 10_000,
            drift_ppm: 200,
            excessive_drift: false,
            distance: 0,
            ..Self::draw(seed, rng)
        }
    }

    /// Draws the profile for `seed`.
    pub fn draw(seed: u64, rng: &mut Rng) -> Self {
        let instances = match rng.below(10) {
            0 => 1,
            1 | 2 => 2,
            3..=7 => 3,
            8 => 4,
            _ => 5,
        };
        let hosts = usize::try_from(rng.between(2, 6))
            .expect("the value fits")
            .max(instances.min(3));
        let single = instances == 1;
        Self {
            cluster_id: format!("{seed:08x}-0000-4000-8000-000000000000"),
            instances,
            standbys: 1,
            hosts,
            zones: rng.index(hosts.min(3)) + 1,
            clients: rng.index(4) + 2,
            forwarding: false,
            early_takeover: false,
            think_time: rng.between(40 * MS, 800 * MS),
            available: single || rng.permille(250),
            manual: rng.permille(120),
            local_volumes: rng.permille(500),
            sync: rng.between(400, 3 * MS),
            retained_entries: *[20, 100, 1_000, 10_000]
                .get(rng.index(4))
                .expect("index is in range"),
            restart_backoff: *[SECOND, 5 * SECOND, 20 * SECOND]
                .get(rng.index(3))
                .expect("index is in range"),
            watch_lag: *[20 * MS, 100 * MS, 2 * SECOND]
                .get(rng.index(3))
                .expect("index is in range"),
            drift_ppm: *[200, 5_000, 40_000]
                .get(rng.index(3))
                .expect("index is in range"),
            excessive_drift: rng.permille(60),
            leasing_runs: 0,
            fault_interval: rng.between(SECOND, 20 * SECOND),
            storm_duration: rng.between(30 * SECOND, 150 * SECOND),
            admin_permille: rng.below(120),
            starts_hibernated: rng.permille(40),
            faults_during_bootstrap: rng.permille(150),
            distance: if rng.permille(80) {
                rng.between(5 * MS, 130 * MS)
            } else {
                0
            },
            groups: Vec::new(),
        }
    }
}
