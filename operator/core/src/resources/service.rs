//! The Services of a cluster. They have no selectors: the operator writes their endpoints itself as
//! soon as a view is recorded.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use standby_api::{Interface, ServiceTemplate, ServiceType, addresses};
use standby_core::route;

use super::meta;
use crate::spec::sites::network;
use crate::spec::validate::ValidatedCluster;

/// The name of the client port in `Service`s and `EndpointSlice`s; the two must agree.
pub const PORT_NAME_CLIENT: &str = "client";

/// Which nodes a Service routes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// The primary only.
    ReadWrite,
    /// Read replicas, and the synchronous standby if the spec opts in.
    ReadOnly,
    /// Every readable node.
    Read,
}

impl Access {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::ReadWrite, Self::ReadOnly, Self::Read];
}

/// The name of a cluster's Service.
#[must_use]
pub fn name(cluster: &str, access: Access) -> String {
    let suffix = match access {
        Access::ReadWrite => route::SUFFIX_READ_WRITE,
        Access::ReadOnly => route::SUFFIX_READ_ONLY,
        Access::Read => route::SUFFIX_READ,
    };
    format!("{cluster}{suffix}")
}

/// The port of a cluster's Service, which is also the port of the nodes behind it.
#[must_use]
pub fn port(cluster: &ValidatedCluster, access: Access) -> u16 {
    let profile = cluster.profile();
    let read_only = profile
        .read_only_port
        .filter(|_| access != Access::ReadWrite);
    read_only.unwrap_or(profile.read_write_port)
}

/// A cluster's Service. A replica group has only the read-only one.
#[must_use]
pub fn service(cluster: &ValidatedCluster, access: Access) -> Service {
    let port = port(cluster, access);
    let template = match access {
        Access::ReadWrite => cluster.services.read_write.clone(),
        Access::ReadOnly => cluster.services.read_only.clone(),
        Access::Read => cluster.services.read.clone(),
    };
    let name = name(&cluster.prefix(), access);
    for_clients(cluster, name, template.unwrap_or_default(), port, port)
}

/// The Service `NAME-ha`, if the interface forwards. It has the usual client port.
#[must_use]
pub fn forwarding(cluster: &ValidatedCluster) -> Option<Service> {
    let profile = cluster.profile();
    let port = profile.read_write_port;
    let target_port = profile.forwarding_port?;
    let name = addresses::forwarding_service_name(&cluster.name);
    let template = cluster.services.high_availability.clone();
    let template = template.unwrap_or_default();
    Some(for_clients(cluster, name, template, port, target_port))
}

/// The Service `NAME-nodes`. It is headless, so it takes no address and no work from kube-proxy.
#[must_use]
pub fn nodes(cluster: &ValidatedCluster) -> Service {
    let name = addresses::nodes_service_name(&cluster.name);
    let port = node_port(cluster);
    let mut service = from_template(cluster, name, ServiceTemplate::default(), port, port);
    service.spec.get_or_insert_default().cluster_ip = Some("None".to_owned());
    service
}

/// The port that clients dial at a node's own DNS name.
pub(super) fn node_port(cluster: &ValidatedCluster) -> u16 {
    let profile = cluster.profile();
    profile.forwarding_port.unwrap_or(profile.read_write_port)
}

/// The member ports of `NAME-relay`, if it has them. Relays and nodes use the same numbers.
fn member_ports(cluster: &ValidatedCluster) -> &'static [u16] {
    match &cluster.relay {
        Some(relay) if relay.has_member_ports => &addresses::MEMBER_PORTS,
        _ => &[],
    }
}

/// The names and numbers of the ports that `NAME-relay` has besides the client port.
pub(super) fn further_relay_ports(
    cluster: &ValidatedCluster,
) -> impl Iterator<Item = (&'static str, u16)> {
    let read_only = cluster.profile().read_only_port;
    let names = ["member-1", "member-2", "member-3"].into_iter();
    let members = names.zip(member_ports(cluster).iter().copied());
    members.chain(read_only.map(|port| ("read-only", port)))
}

/// Without this, Istio waits for the client's first bytes to detect the protocol, but a ZEO server
/// speaks first.
pub(super) fn app_protocol(cluster: &ValidatedCluster) -> Option<String> {
    (cluster.interface == Interface::Zeo).then(|| "tcp".to_owned())
}

pub(super) fn tcp_port(name: &str, port: u16, target_port: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: port.into(),
        target_port: Some(IntOrString::Int(target_port.into())),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    }
}

/// A Service that clients may reach from outside Kubernetes. If they need no credentials, the
/// `NetworkPolicy` must see their own addresses, which a host that forwards them would replace with its
/// own. A load balancer may do the same, so it has to restrict them itself.
fn for_clients(
    cluster: &ValidatedCluster,
    name: String,
    mut template: ServiceTemplate,
    port: u16,
    target_port: u16,
) -> Service {
    let is_exposed = template.type_ != ServiceType::ClusterIp && cluster.any_pod_relies_on_policy();
    let ranges = &mut template.load_balancer_source_ranges;
    if is_exposed && template.type_ == ServiceType::LoadBalancer && ranges.is_empty() {
        let sources = cluster.client_sources().into_iter();
        ranges.extend(sources.filter_map(|source| source.cidr));
    }
    let mut service = from_template(cluster, name, template, port, target_port);
    let spec = service.spec.get_or_insert_default();
    spec.external_traffic_policy = is_exposed.then(|| "Local".to_owned());
    service
}

pub(super) fn from_template(
    cluster: &ValidatedCluster,
    name: String,
    template: ServiceTemplate,
    port: u16,
    target_port: u16,
) -> Service {
    let mut labels = template.labels;
    labels.extend(meta::labels(cluster));
    let mut metadata = meta::owned(cluster, name, labels);
    metadata.annotations = Some(template.annotations).filter(|all| !all.is_empty());
    let source_ranges = template.load_balancer_source_ranges.into_iter();
    let source_ranges = Vec::from_iter(source_ranges.map(|block| network(&block).unwrap_or(block)));
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(template.type_.as_str().to_owned()),
            ip_family_policy: Some("PreferDualStack".to_owned()),
            load_balancer_class: template.load_balancer_class,
            load_balancer_source_ranges: Some(source_ranges).filter(|all| !all.is_empty()),
            ports: Some(vec![ServicePort {
                node_port: template.node_port,
                app_protocol: app_protocol(cluster),
                ..tcp_port(PORT_NAME_CLIENT, port, target_port)
            }]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

/// The interface that an existing read-write Service was built for.
#[must_use]
pub fn interface_of(service: &Service) -> Option<Interface> {
    let ports = service.spec.as_ref()?.ports.as_ref()?;
    let client = ports
        .iter()
        .find(|port| port.name.as_deref() == Some(PORT_NAME_CLIENT))?;
    let is_served =
        |interface: &Interface| client.port == i32::from(interface.profile().read_write_port);
    Interface::ALL.iter().copied().find(is_served)
}
