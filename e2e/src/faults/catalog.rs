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
use crate::error::Result;
use crate::faults::{self, Delay, Direction, Fault, host_of};
use crate::product::{
    NODE_CONTAINER, OPERATOR_CONTAINER, Product, leading_operator, operator_pods,
};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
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
    PrimaryMute,
    /// All packets to the primary's host are dropped.
    PrimaryDeaf,
    /// The primary and the standby are partitioned from each other.
    PairParted,
    /// The primary is partitioned from all operators.
    OperatorsParted,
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
}

/// Every kind of fault.
pub const ALL: [Harm; 23] = [
    Harm::PrimaryKilled,
    Harm::StandbyKilled,
    Harm::ReplicaKilled,
    Harm::PrimaryStopped,
    Harm::StandbyStopped,
    Harm::PrimaryHostGone,
    Harm::StandbyHostGone,
    Harm::PrimaryFrozen,
    Harm::StandbyFrozen,
    Harm::PrimaryMute,
    Harm::PrimaryDeaf,
    Harm::PairParted,
    Harm::OperatorsParted,
    Harm::LeaderKilled,
    Harm::LeaderStopped,
    Harm::ApiServerKilled,
    Harm::PodDeleted,
    Harm::Switchover,
    Harm::ClockJumped,
    Harm::Jitter,
    Harm::PacketsLost,
    Harm::Starved,
    Harm::SlowDisk,
];

/// The maximum packet delay.
const JITTER_MAX: Duration = Duration::from_millis(300);
/// One in this many packets is dropped.
const LOST_EACH: u32 = 10;
/// The CPU limit of a starved process, in millicores.
const STARVED: u64 = 200;
/// The write throughput of a slow disk, in bytes per second.
const SLOW: u64 = 300_000;
/// The size of a clock jump, in seconds.
const JUMP: i32 = 5 * 3600;

impl Harm {
    /// The name in reports. These are keys of the JSON output and must not change.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Injects the fault. It lasts until the returned guards are dropped; `faults::heal` reverts
    /// faults that have no guard.
    pub fn strike<'a>(self, product: &'a Product<'_>) -> BoxFuture<'a, Result<Vec<Fault>>> {
        Box::pin(async move {
            match self.to_node(product).await? {
                Some(faults) => Ok(faults),
                None => Box::pin(self.to_surroundings(product)).await,
            }
        })
    }

    /// Injects a fault into a node's process or volume. Returns `None` for the other kinds.
    async fn to_node(self, product: &Product<'_>) -> Result<Option<Vec<Fault>>> {
        let cluster = product.cluster;
        let fault = match self {
            Self::PrimaryKilled => return kill(cluster, &product.primary().await?),
            Self::StandbyKilled => return kill(cluster, &product.standby().await?),
            Self::ReplicaKilled => return kill(cluster, &product.replica().await?),
            Self::PrimaryStopped => {
                faults::stop_container(cluster, &product.primary().await?, NODE_CONTAINER)?
            }
            Self::StandbyStopped => {
                faults::stop_container(cluster, &product.standby().await?, NODE_CONTAINER)?
            }
            Self::PrimaryFrozen => freeze(product, &product.primary().await?).await?,
            Self::StandbyFrozen => freeze(product, &product.standby().await?).await?,
            Self::ClockJumped => {
                faults::jump_clock(cluster, &product.primary().await?, NODE_CONTAINER, JUMP)?
            }
            Self::Starved => {
                faults::starve(cluster, &product.primary().await?, NODE_CONTAINER, STARVED)?
            }
            Self::SlowDisk => {
                let primary = product.primary().await?;
                let claim = product.claim(&primary).await?;
                faults::throttle(cluster, (&primary, NODE_CONTAINER), &claim, SLOW)?
            }
            _ => return Ok(None),
        };
        Ok(Some(vec![fault]))
    }

    /// Injects a fault into a host, the network, the operator or Kubernetes.
    async fn to_surroundings(self, product: &Product<'_>) -> Result<Vec<Fault>> {
        let cluster = product.cluster;
        let host =
            async || -> Result<HostName> { Ok(host_of(cluster, &product.primary().await?)?.name) };
        let fault = match self {
            Self::PrimaryHostGone => return power_off(cluster, &product.primary().await?).await,
            Self::StandbyHostGone => return power_off(cluster, &product.standby().await?).await,
            Self::PrimaryMute => {
                faults::one_way(cluster, host().await?, Direction::Outgoing).await?
            }
            Self::PrimaryDeaf => {
                faults::one_way(cluster, host().await?, Direction::Incoming).await?
            }
            Self::PairParted => {
                let (primary, standby) = (product.primary().await?, product.standby().await?);
                let cuts = faults::part_pods_both(cluster, &primary, &standby).await?;
                return Ok(cuts.into());
            }
            Self::OperatorsParted => return part_operators(product).await,
            Self::LeaderStopped => {
                let leader = leading_operator(cluster).await?;
                faults::stop_container(cluster, &leader, OPERATOR_CONTAINER)?
            }
            Self::Jitter => {
                let delay = Delay {
                    least: Duration::ZERO,
                    most: JITTER_MAX,
                };
                faults::delay_packets(cluster, host().await?, delay).await?
            }
            Self::PacketsLost => faults::lose_packets(cluster, host().await?, LOST_EACH).await?,
            _ => return self.by_order(product).await,
        };
        Ok(vec![fault])
    }

    /// Injects a fault that needs no guard: a kill, a deletion or a request.
    async fn by_order(self, product: &Product<'_>) -> Result<Vec<Fault>> {
        let cluster = product.cluster;
        match self {
            Self::LeaderKilled => {
                let leader = leading_operator(cluster).await?;
                faults::kill_container(cluster, &leader, OPERATOR_CONTAINER)?;
            }
            Self::ApiServerKilled => Program::ApiServer.kill(cluster.layout).await?,
            Self::PodDeleted => delete_primary(product).await?,
            Self::Switchover => {
                let epoch = product.status().await?.epoch.unwrap_or(0);
                product.order_switchover(SWITCHOVER_ANY, epoch).await?;
            }
            other => unreachable!("{other:?} is a node or infrastructure fault"),
        }
        Ok(Vec::new())
    }
}

fn kill(cluster: &Cluster, pod: &Pod) -> Result<Option<Vec<Fault>>> {
    faults::kill_container(cluster, pod, NODE_CONTAINER)?;
    Ok(Some(Vec::new()))
}

async fn power_off(cluster: &Cluster, pod: &Pod) -> Result<Vec<Fault>> {
    host_of(cluster, pod)?.power_off().await?;
    Ok(Vec::new())
}

async fn freeze(product: &Product<'_>, pod: &Pod) -> Result<Fault> {
    let claim = product.claim(pod).await?;
    faults::freeze(product.cluster, pod, &claim).await
}

async fn part_operators(product: &Product<'_>) -> Result<Vec<Fault>> {
    let primary = product.primary().await?;
    let operators = operator_pods(product.cluster).await?;
    faults::isolate(product.cluster, &primary, &operators).await
}

async fn delete_primary(product: &Product<'_>) -> Result<()> {
    let name = product.primary().await?.name_any();
    let words = [
        "delete",
        "pod",
        &name,
        "--wait=false",
        "-n",
        &product.namespace,
    ];
    product.cluster.api.kubectl(&words).await.map(drop)
}
