//! MTU black holes, and the path MTU discovery that ends them.

use super::guard::FaultGuard;
use super::packets::{Direction, add_table};
use crate::cluster::Cluster;
use crate::cluster::layout::{API_PORT, HOSTS, HostName};
use crate::command::line;
use crate::error::Result;

/// The size of the largest packet that passes.
const PATH_MTU: u32 = 1_300;

/// A host's link drops packets above 1,300 bytes, without ICMP.
#[derive(Clone, Copy, Debug)]
pub struct BlackHole {
    /// The directions in which it does.
    pub directions: &'static [Direction],
    /// Whether the API server's traffic passes, so that an operator on the host keeps working.
    pub spares_api_server: bool,
}

impl BlackHole {
    /// Injects the fault on the link of `host`.
    pub async fn inject(self, cluster: &Cluster, host: HostName) -> Result<Vec<FaultGuard>> {
        let layout = cluster.layout;
        let host_end = (layout.node_name(host), "eth0".to_owned());
        let switch_end = (layout.switch(), layout.port(host));
        let mut rules = vec![format!("meta length > {PATH_MTU} drop")];
        if self.spares_api_server {
            let spare = |port| format!("tcp {port} {API_PORT} accept");
            rules.splice(..0, ["sport", "dport"].map(spare));
        }
        let mut guards = Vec::new();
        for direction in self.directions {
            let (sender, (namespace, device)) = match direction {
                Direction::Incoming => (&switch_end, &host_end),
                Direction::Outgoing => (&host_end, &switch_end),
            };
            guards.push(send_single_segments(&sender.0, &sender.1).await?);
            let hook = format!("ingress device \"{device}\"");
            guards.push(add_table(namespace, &hook, &rules).await?.1);
        }
        Ok(guards)
    }
}

/// A veth otherwise passes many segments as one packet, which no real wire does.
async fn send_single_segments(namespace: &str, device: &str) -> Result<FaultGuard> {
    let set = |count: u16| format!("ip -n {namespace} link set dev {device} gso_max_segs {count}");
    line(&set(1)).await?;
    Ok(undone_by(&set(u16::MAX)))
}

/// Makes every host answer with ICMP when a packet for another host's pods would not pass a
/// [`BlackHole`].
pub async fn announce_path_mtu(cluster: &Cluster) -> Result<Vec<FaultGuard>> {
    let layout = cluster.layout;
    let mut guards = Vec::new();
    for host in HOSTS {
        for other in HOSTS.into_iter().filter(|other| *other != host) {
            let route = format!(
                "ip -n {} route replace {} via {}",
                layout.node_name(host),
                layout.pod_subnet(other),
                layout.host_address(other)
            );
            line(&format!("{route} mtu {PATH_MTU}")).await?;
            guards.push(undone_by(&route));
        }
    }
    Ok(guards)
}

fn undone_by(command: &str) -> FaultGuard {
    FaultGuard::by_command(command.split(' ').map(String::from).collect())
}
