//! `spec.failover` and `spec.maintenance`.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Failover policy and failure detection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "Failover::default")]
pub struct Failover {
    /// Automatic: the operator promotes the synchronous standby. Manual: the operator reports the
    /// failure and waits for the standby.dev/promote annotation.
    pub mode: FailoverMode,
    /// Failure detection thresholds.
    pub detection: Detection,
    /// How long a host may be unreachable before its pod is recreated on another host, in
    /// milliseconds. The pod keeps its volume if that is usable there. It gets an empty volume only
    /// if the host's Node object is gone and other nodes are in sync.
    #[schemars(range(min = 1_000, max = 86_400_000))]
    pub replace_after_ms: i64,
    /// Preferred location of the primary. Ranks the in-sync candidates; a primary running elsewhere
    /// is switched back during a maintenance window.
    pub preference: Preference,
    /// Rate limit for failovers based on suspicion. A primary whose container or pod is known to be
    /// gone is always failed over.
    pub limit: FailoverLimit,
    /// Moves the role of a standby or primary that is much slower than another node. In Manual mode
    /// the primary is never moved. Slow nodes are reported either way.
    pub replace_slow_nodes: bool,
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            mode: FailoverMode::default(),
            detection: Detection::default(),
            replace_after_ms: 60_000,
            preference: Preference::default(),
            limit: FailoverLimit::default(),
            replace_slow_nodes: true,
        }
    }
}

/// Who decides to fail over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailoverMode {
    /// The operator.
    #[default]
    Automatic,
    /// The administrator.
    Manual,
}

/// Failure detection thresholds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "Detection::default")]
#[x_kube(
    validation = Rule::new("self.silenceMinMs <= self.silenceMaxMs")
        .field_path(".silenceMinMs")
        .message("silenceMinMs must be at most silenceMaxMs"),
    validation = Rule::new("self.silenceMinMs >= 2 * self.heartbeatIntervalMs")
        .field_path(".silenceMinMs")
        .message("silenceMinMs must be at least twice heartbeatIntervalMs")
)]
pub struct Detection {
    /// Interval between heartbeats from the operator to each node, in milliseconds. Between nodes, the
    /// interval is fixed.
    #[schemars(range(min = 20, max = 5_000))]
    pub heartbeat_interval_ms: i64,
    /// Threshold of the phi accrual failure detector. 8 means one false positive in 10^8 heartbeats
    /// at the observed timing.
    #[schemars(range(min = 1, max = 16))]
    pub phi: i32,
    /// Minimum time without a heartbeat before a node is suspected, in milliseconds. Must be at
    /// least twice heartbeatIntervalMs and at most silenceMaxMs.
    #[schemars(range(min = 100, max = 60_000))]
    pub silence_min_ms: i64,
    /// Time without a heartbeat after which a node is always suspected, in milliseconds.
    #[schemars(range(min = 200, max = 600_000))]
    pub silence_max_ms: i64,
    /// How long the primary's commit index may stall while writes are waiting before the primary
    /// counts as failed, in milliseconds. Detects a dead or hung disk.
    #[schemars(range(min = 500, max = 600_000))]
    pub stuck_writes_ms: i64,
}

/// Preferred locations of the primary, best first. Nodes that match neither list rank last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Preference {
    /// Preferred zones (the host's topology.kubernetes.io/zone label), best first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(length(min = 1, max = 63)))]
    #[x_kube(validation = Rule::new("self.all(z, self.exists_one(y, y == z))").message("zones must not contain duplicates"))]
    pub zones: Vec<String>,
    /// Preferred pod names, best first. Takes precedence over zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(length(min = 1, max = 63)))]
    #[x_kube(validation = Rule::new("self.all(n, self.exists_one(m, m == n))").message("nodes must not contain duplicates"))]
    pub nodes: Vec<String>,
}

/// Rate limit for failovers without proof that the primary has terminated. A primary whose
/// container or pod is known to be gone is always failed over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "FailoverLimit::default")]
pub struct FailoverLimit {
    /// Further failovers are delayed once this many have happened within withinMs.
    #[schemars(range(min = 1, max = 10))]
    pub count: i32,
    /// Length of the rate limit's window, in milliseconds.
    #[schemars(range(min = 1_000, max = 86_400_000))]
    pub within_ms: i64,
}

/// When planned disruptions may happen: rolling updates, and switchovers to the preferred location.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// Maintenance windows. If empty, maintenance may happen at any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub windows: Vec<MaintenanceWindow>,
    /// The order in which clusters take a new node image from the operator, lowest first. Defaults
    /// to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000))]
    pub wave: Option<i32>,
}

/// A recurring maintenance window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// Start of the window as a five-field cron expression: minute, hour, day of month, month, day
    /// of week.
    #[schemars(length(min = 9, max = 128))]
    #[x_kube(validation = Rule::new("self.matches('^[^ ]+( [^ ]+){4}$')").message(Message::Expression(
        "'schedule must have five fields separated by single spaces (minute hour day month weekday), such as \"0 3 * * 6\", was \"' + self + '\"'".into()
    )))]
    pub schedule: String,
    /// IANA time zone of the schedule, such as Europe/Berlin.
    #[serde(default = "time_zone_default")]
    #[schemars(length(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self.matches('^[A-Za-z0-9_+-]+(/[A-Za-z0-9_+-]+)*$')").message(Message::Expression(
        "'timeZone must be an IANA time zone name, such as Europe/Berlin, was \"' + self + '\"'".into()
    )))]
    pub time_zone: String,
    /// Length of the window, in minutes.
    #[schemars(range(min = 1, max = 10_080))]
    pub duration_minutes: i32,
}

impl Default for FailoverLimit {
    fn default() -> Self {
        Self {
            count: 5,
            within_ms: 600_000,
        }
    }
}

impl Default for Detection {
    fn default() -> Self {
        Self {
            heartbeat_interval_ms: 250,
            phi: 8,
            silence_min_ms: 1_000,
            silence_max_ms: 5_000,
            stuck_writes_ms: 3_000,
        }
    }
}

fn time_zone_default() -> String {
    "UTC".into()
}
