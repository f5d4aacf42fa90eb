//! Fault injection for processes, hosts, the network, disks, clocks and the API server. Faults are
//! injected from outside, without cooperation from the programs under test.
//!
//! Dropping a fault's guard reverts it, even when a test fails. [`heal`] reverts whatever remains.

mod api_store;
pub mod catalog;
mod clock;
mod data_plane;
mod degradation;
mod delay;
mod disk;
mod guard;
mod locate;
mod mtu;
mod neighbor;
mod packets;
mod process;
mod wan;
mod webhook;

use rustix::process::Signal;

use crate::cluster::cgroup;
use crate::cluster::control_plane::{self, Program};
use crate::cluster::host::thaw_all;
use crate::cluster::layout::HOSTS;
use crate::cluster::{Cluster, network};
use crate::command::poll_until;
use crate::error::Result;
use crate::limits::NODE_READY_TIMEOUT;

pub use self::api_store::{StoreBackup, back_up_store};
pub use self::clock::jump_clock;
pub use self::data_plane::{forget_vanished_endpoints, slow_service_updates};
pub use self::degradation::Degradation;
pub use self::delay::{Delay, delay_packets};
pub use self::disk::{
    Throttle, VolumeFile, VolumeSnapshot, damage_file, delete_volume, fail_disk, fill_disk,
    fill_disk_to, fill_file_system, flip_bits, freeze, remove_file, remove_files, snapshot_volume,
    throttle, wipe_volume,
};
pub use self::guard::FaultGuard;
pub use self::locate::{container_processes, host_of};
pub use self::mtu::{BlackHole, announce_path_mtu};
pub use self::neighbor::busy_neighbor;
pub use self::packets::{
    Direction, block_dns, drop_pod_traffic, isolate, lose_packets, next_address, partition_clients,
    partition_hosts, partition_one_way, partition_pods, silence_addresses, silence_api_connections,
    silence_relayed_connections,
};
pub use self::process::{
    configure_kubelet, kill_container, raise_cpu_weight, starve, stop_container, stop_host,
    stop_kubelet,
};
pub use self::wan::{TrafficMeter, WanLink};
pub use self::webhook::delay_api_writes;

/// Reverts every remaining fault: powered-off hosts, downed links, packet filters, frozen volumes,
/// stopped processes, dead control plane programs, and cordons.
pub async fn heal(cluster: &Cluster) -> Result<()> {
    let layout = cluster.layout;
    thaw_all(layout).await?;
    for name in HOSTS {
        let host = cluster.host(name);
        network::set_link(layout, name, true).await?;
        packets::remove_tables(&layout.node_name(name)).await?;
        for process in cgroup::processes(&host.node()) {
            cgroup::signal(process, Signal::CONT);
        }
        host.power_on().await?;
    }
    packets::remove_tables(&layout.switch()).await?;
    network::forget_unanswered_connections(layout).await?;
    for program in control_plane::ALL {
        if program != Program::ApiServer {
            program.start(layout, &cluster.programs)?;
        }
    }
    cluster.start_program(Program::ApiServer).await?;
    let nodes = HOSTS.map(|name| layout.node_name(name));
    let args = ["uncordon", &nodes[0], &nodes[1], &nodes[2]];
    // Retry, because a host whose Node was deleted has to register again.
    poll_until("every host to register", NODE_READY_TIMEOUT, async || {
        let uncordoned = cluster.api.kubectl(&args).await;
        uncordoned.map(drop).map_err(|error| error.to_string())
    })
    .await
}
