//! The catalog of faults that `soak` draws from and `bench detection` measures. Each targets the
//! node that currently holds a role.

use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::names::SWITCHOVER_ANY;

use crate::cluster::Cluster;
use crate::cluster::control_plane::Program;
use crate::cluster::layout::HostName;
use crate::database::{Database, NODE_CONTAINER};
use crate::error::Result;
use crate::faults::{self, Delay, Direction, FaultGuard, host_of};
use crate::operator::{OPERATOR_CONTAINER, operator_leader, operator_pods};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// SIGKILL to the primary.
    PrimaryKilled,
    /// SIGKILL to the synchronous standby.
    StandbyKilled,
    /// SIGKILL to a replica.
    ReplicaKilled,
    /// SIGSTOP to the primary.
    PrimaryStopped,
    /// SIGSTOP to the standby.
    StandbyStopped,
    /// The primary's host loses power.
    PrimaryHostGone,
    /// The standby's host loses power.
    StandbyHostGone,
    /// The primary's volume hangs.
    PrimaryFrozen,
    /// The standby's volume hangs.
    StandbyFrozen,
    /// All packets from the primary's host are dropped.
    PrimaryEgressDropped,
    /// All packets to the primary's host are dropped.
    PrimaryIngressDropped,
    /// The primary and the standby are partitioned from each other.
    StandbyPartitioned,
    /// The primary is partitioned from all operators.
    OperatorsPartitioned,
    /// SIGKILL to the operator leader.
    LeaderKilled,
    /// SIGSTOP to the operator leader.
    LeaderStopped,
    /// SIGKILL to the API server.
    ApiServerKilled,
    /// The primary's pod is deleted.
    PodDeleted,
    /// A switchover is requested.
    Switchover,
    /// The primary's wall clock jumps ahead by hours.
    ClockJumped,
    /// Packets to the primary's host are delayed by up to 300 ms.
    Jitter,
    /// One in ten packets to the primary's host is dropped.
    PacketsLost,
    /// The primary is limited to 20% of a CPU.
    Starved,
    /// The primary's synchronous writes are throttled.
    SlowDisk,
    /// A neighbor uses all CPUs of the primary's host.
    PrimaryNeighbor,
    /// A neighbor uses all CPUs of the standby's host.
    StandbyNeighbor,
    /// A neighbor uses all CPUs of the operator leader's host.
    LeaderNeighbor,
}

/// Every kind of fault.
pub const ALL: [FaultKind; 26] = [
    FaultKind::PrimaryKilled,
    FaultKind::StandbyKilled,
    FaultKind::ReplicaKilled,
    FaultKind::PrimaryStopped,
    FaultKind::StandbyStopped,
    FaultKind::PrimaryHostGone,
    FaultKind::StandbyHostGone,
    FaultKind::PrimaryFrozen,
    FaultKind::StandbyFrozen,
    FaultKind::PrimaryEgressDropped,
    FaultKind::PrimaryIngressDropped,
    FaultKind::StandbyPartitioned,
    FaultKind::OperatorsPartitioned,
    FaultKind::LeaderKilled,
    FaultKind::LeaderStopped,
    FaultKind::ApiServerKilled,
    FaultKind::PodDeleted,
    FaultKind::Switchover,
    FaultKind::ClockJumped,
    FaultKind::Jitter,
    FaultKind::PacketsLost,
    FaultKind::Starved,
    FaultKind::SlowDisk,
    FaultKind::PrimaryNeighbor,
    FaultKind::StandbyNeighbor,
    FaultKind::LeaderNeighbor,
];

/// The maximum packet delay.
const JITTER_MAX: Duration = Duration::from_millis(300);
/// One in this many packets is dropped.
const PACKET_LOSS_ONE_IN: u32 = 10;
/// The CPU limit of a starved process, in millicores.
const STARVED_MILLICORES: u64 = 200;
/// The write throughput of a slow disk, in bytes per second.
const SLOW_DISK_BYTES_PER_SECOND: u64 = 300_000;
/// The size of a clock jump, in seconds.
const CLOCK_JUMP_SECONDS: i32 = 5 * 3600;

impl FaultKind {
    /// The name in reports. These are keys of the JSON output and must not change.
    pub fn name(self) -> &'static str {
        match self {
            Self::PrimaryKilled => "PrimaryKilled",
            Self::StandbyKilled => "StandbyKilled",
            Self::ReplicaKilled => "ReplicaKilled",
            Self::PrimaryStopped => "PrimaryStopped",
            Self::StandbyStopped => "StandbyStopped",
            Self::PrimaryHostGone => "PrimaryHostGone",
            Self::StandbyHostGone => "StandbyHostGone",
            Self::PrimaryFrozen => "PrimaryFrozen",
            Self::StandbyFrozen => "StandbyFrozen",
            Self::PrimaryEgressDropped => "PrimaryMute",
            Self::PrimaryIngressDropped => "PrimaryDeaf",
            Self::StandbyPartitioned => "PairParted",
            Self::OperatorsPartitioned => "OperatorsParted",
            Self::LeaderKilled => "LeaderKilled",
            Self::LeaderStopped => "LeaderStopped",
            Self::ApiServerKilled => "ApiServerKilled",
            Self::PodDeleted => "PodDeleted",
            Self::Switchover => "Switchover",
            Self::ClockJumped => "ClockJumped",
            Self::Jitter => "Jitter",
            Self::PacketsLost => "PacketsLost",
            Self::Starved => "Starved",
            Self::SlowDisk => "SlowDisk",
            Self::PrimaryNeighbor => "PrimaryNeighbor",
            Self::StandbyNeighbor => "StandbyNeighbor",
            Self::LeaderNeighbor => "LeaderNeighbor",
        }
    }

    /// Injects the fault. It lasts until the returned guards are dropped; `faults::heal` reverts
    /// faults that have no guard.
    pub fn inject<'a>(self, db: &'a Database<'_>) -> BoxFuture<'a, Result<Vec<FaultGuard>>> {
        Box::pin(async move {
            match self.inject_into_node(db).await? {
                Some(faults) => Ok(faults),
                None => Box::pin(self.inject_into_infrastructure(db)).await,
            }
        })
    }

    /// Injects a fault into a node's process or volume. Returns `None` for the other kinds.
    async fn inject_into_node(self, db: &Database<'_>) -> Result<Option<Vec<FaultGuard>>> {
        let cluster = db.cluster;
        let fault = match self {
            Self::PrimaryKilled => return kill(cluster, &db.primary().await?),
            Self::StandbyKilled => return kill(cluster, &db.standby().await?),
            Self::ReplicaKilled => return kill(cluster, &db.replica().await?),
            Self::PrimaryStopped => {
                faults::stop_container(cluster, &db.primary().await?, NODE_CONTAINER)?
            }
            Self::StandbyStopped => {
                faults::stop_container(cluster, &db.standby().await?, NODE_CONTAINER)?
            }
            Self::PrimaryFrozen => freeze(db, &db.primary().await?).await?,
            Self::StandbyFrozen => freeze(db, &db.standby().await?).await?,
            Self::ClockJumped => faults::jump_clock(
                cluster,
                &db.primary().await?,
                NODE_CONTAINER,
                CLOCK_JUMP_SECONDS,
            )?,
            Self::Starved => faults::starve(
                cluster,
                &db.primary().await?,
                NODE_CONTAINER,
                STARVED_MILLICORES,
            )?,
            Self::SlowDisk => {
                let primary = db.primary().await?;
                let pvc = db.pvc(&primary).await?;
                faults::throttle(
                    cluster,
                    (&primary, NODE_CONTAINER),
                    &pvc,
                    faults::Throttle::BytesPerSecond(SLOW_DISK_BYTES_PER_SECOND),
                )?
            }
            _ => return Ok(None),
        };
        Ok(Some(vec![fault]))
    }

    /// Injects a fault into a host, the network, the operator or Kubernetes.
    async fn inject_into_infrastructure(self, db: &Database<'_>) -> Result<Vec<FaultGuard>> {
        let cluster = db.cluster;
        let host =
            async || -> Result<HostName> { Ok(host_of(cluster, &db.primary().await?)?.name) };
        let fault = match self {
            Self::PrimaryHostGone => return power_off(cluster, &db.primary().await?).await,
            Self::StandbyHostGone => return power_off(cluster, &db.standby().await?).await,
            Self::PrimaryEgressDropped => {
                faults::partition_one_way(cluster, host().await?, Direction::Outgoing).await?
            }
            Self::PrimaryIngressDropped => {
                faults::partition_one_way(cluster, host().await?, Direction::Incoming).await?
            }
            Self::StandbyPartitioned => {
                let primary = db.primary().await?;
                let standby = db.standby().await?;
                let partitions = faults::partition_pods(cluster, &primary, &standby).await?;
                return Ok(partitions.into());
            }
            Self::OperatorsPartitioned => return partition_operators(db).await,
            Self::LeaderStopped => {
                let leader = operator_leader(cluster).await?;
                faults::stop_container(cluster, &leader, OPERATOR_CONTAINER)?
            }
            Self::Jitter => {
                let delay = Delay {
                    min: Duration::ZERO,
                    max: JITTER_MAX,
                };
                faults::delay_packets(cluster, host().await?, delay).await?
            }
            Self::PacketsLost => {
                faults::lose_packets(cluster, host().await?, PACKET_LOSS_ONE_IN).await?
            }
            Self::PrimaryNeighbor => {
                faults::busy_neighbor(host_of(cluster, &db.primary().await?)?)?
            }
            Self::StandbyNeighbor => {
                faults::busy_neighbor(host_of(cluster, &db.standby().await?)?)?
            }
            Self::LeaderNeighbor => {
                faults::busy_neighbor(host_of(cluster, &operator_leader(cluster).await?)?)?
            }
            _ => return self.inject_one_shot(db).await,
        };
        Ok(vec![fault])
    }

    /// Injects a fault that needs no guard: a kill, a deletion or a request.
    async fn inject_one_shot(self, db: &Database<'_>) -> Result<Vec<FaultGuard>> {
        let cluster = db.cluster;
        match self {
            Self::LeaderKilled => {
                let leader = operator_leader(cluster).await?;
                faults::kill_container(cluster, &leader, OPERATOR_CONTAINER)?;
            }
            Self::ApiServerKilled => Program::ApiServer.kill(cluster.layout).await?,
            Self::PodDeleted => delete_primary(db).await?,
            Self::Switchover => {
                let epoch = db.status().await?.epoch.unwrap_or(0);
                db.request_switchover(SWITCHOVER_ANY, epoch).await?;
            }
            other => unreachable!("{other:?} is a node or infrastructure fault"),
        }
        Ok(Vec::new())
    }
}

fn kill(cluster: &Cluster, pod: &Pod) -> Result<Option<Vec<FaultGuard>>> {
    faults::kill_container(cluster, pod, NODE_CONTAINER)?;
    Ok(Some(Vec::new()))
}

async fn power_off(cluster: &Cluster, pod: &Pod) -> Result<Vec<FaultGuard>> {
    host_of(cluster, pod)?.power_off().await?;
    Ok(Vec::new())
}

async fn freeze(db: &Database<'_>, pod: &Pod) -> Result<FaultGuard> {
    let pvc = db.pvc(pod).await?;
    faults::freeze(db.cluster, pod, &pvc).await
}

async fn partition_operators(db: &Database<'_>) -> Result<Vec<FaultGuard>> {
    let primary = db.primary().await?;
    let operators = operator_pods(db.cluster).await?;
    faults::isolate(db.cluster, &primary, &operators).await
}

async fn delete_primary(db: &Database<'_>) -> Result<()> {
    let name = db.primary().await?.name_any();
    let args = ["delete", "pod", &name, "--wait=false", "-n", &db.namespace];
    db.cluster.api.kubectl(&args).await.map(drop)
}
