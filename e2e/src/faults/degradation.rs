//! The faults that slow a node down without stopping it, as the tests and `bench degraded` inject
//! them.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::disk::{Throttle, throttle};
use super::guard::FaultGuard;
use super::locate::host_of;
use super::packets::lose_packets;
use super::process::starve;
use crate::cluster::Cluster;
use crate::database::NODE_CONTAINER;
use crate::error::Result;

/// A way to slow a node down.
#[derive(Clone, Copy, Debug)]
pub enum Degradation {
    /// Its disk takes 30 writes a second.
    SlowDisk,
    /// Its host loses 5% of the incoming packets.
    PacketLoss,
    /// Its host loses 10% of the incoming packets.
    HeavyPacketLoss,
    /// Its container is held to 4% of a CPU.
    CpuLimit,
}

impl Degradation {
    /// Degrades a pod whose PVC has the same name.
    pub async fn inject(self, cluster: &Cluster, pod: &Pod) -> Result<FaultGuard> {
        match self {
            Self::SlowDisk => {
                let pvcs = cluster.api.objects(&pod.namespace().unwrap_or_default());
                let pvc = pvcs.get(&pod.name_any()).await?;
                throttle(
                    cluster,
                    (pod, NODE_CONTAINER),
                    &pvc,
                    Throttle::WritesPerSecond(30),
                )
            }
            Self::PacketLoss => lose_packets(cluster, host_of(cluster, pod)?.name, 20).await,
            Self::HeavyPacketLoss => lose_packets(cluster, host_of(cluster, pod)?.name, 10).await,
            Self::CpuLimit => starve(cluster, pod, NODE_CONTAINER, 40),
        }
    }
}
