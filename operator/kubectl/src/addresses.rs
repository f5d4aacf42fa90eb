//! The addresses at which clients in the cluster's namespace connect.

use kube::ResourceExt;
use serde::Serialize;
use standby_api::{StandbyCluster, addresses};

/// What `status` shows of a cluster's addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Addresses {
    /// `HOST:PORT` of each Service.
    pub services: Vec<String>,
    /// For a client that takes a list of endpoints, the URLs of the member ports, or else of each node
    /// that forwards.
    pub endpoints: Vec<String>,
}

impl Addresses {
    pub(crate) fn of(cluster: &StandbyCluster) -> Self {
        let name = cluster.name_any();
        let spec = &cluster.spec;
        let profile = spec.interface.profile();
        let writes = profile.read_write_port;
        let reads = profile.read_only_port.unwrap_or(writes);
        let mut services = vec![
            format!("{name}-rw:{writes}"),
            format!("{name}-ro:{reads}"),
            format!("{name}-r:{reads}"),
        ];
        let mut endpoints = Vec::new();
        if let Some(port) = profile.forwarding_port {
            let service = addresses::forwarding_service_name(&name);
            services.push(format!("{service}:{writes}"));
            let nodes = cluster.status.iter().flat_map(|status| &status.nodes);
            let hosts = nodes.map(|node| addresses::node_host_name(&name, &node.name));
            endpoints
                .extend(hosts.map(|host| profile.url(spec.tls.client, &format!("{host}:{port}"))));
        }
        if let Some(settings) = &spec.relay {
            let relay = addresses::relay_name(&name);
            if settings.member_ports == Some(true) {
                let url = |port| profile.url(spec.tls.client, &format!("{relay}:{port}"));
                endpoints = addresses::MEMBER_PORTS.map(url).into();
            }
            services.push(format!("{relay}:{writes}"));
            services.extend(profile.read_only_port.map(|port| format!("{relay}:{port}")));
        }
        Self {
            services,
            endpoints,
        }
    }
}
