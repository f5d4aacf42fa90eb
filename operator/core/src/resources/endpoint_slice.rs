//! The `EndpointSlice`s behind a cluster's Services. The read-write slice holds the primary or
//! nothing, and a single update swaps the old address for the new one.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode,
};
use standby_api::{NodeRole, addresses, names, site};

use super::service::{self, Access, PORT_NAME_CLIENT};
use super::{feed, limits, meta, relay};
use crate::spec::relay::Routing;
use crate::spec::validate::ValidatedCluster;

/// The label that ties a slice to its Service.
pub const LABEL_SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The address family of a slice. It is immutable, so each family has its own slice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// IPv4.
    #[default]
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];
}

/// One address of a node that a Service could route to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The pod's name.
    pub pod: String,
    /// The pod's address.
    pub address: IpAddr,
    /// The host that the pod runs on.
    pub host: Option<String>,
    /// The host's zone.
    pub zone: Option<String>,
    /// The node's role in the recorded view.
    pub role: NodeRole,
    /// Whether the node can serve reads: it is running, as a follower or as the primary.
    pub readable: bool,
}

/// The family of an address.
#[must_use]
pub fn family(address: IpAddr) -> Family {
    if address.is_ipv4() {
        Family::V4
    } else {
        Family::V6
    }
}

/// The name of a Service's slice.
#[must_use]
pub fn name(cluster: &str, access: Access, family: Family) -> String {
    slice_name(&service::name(cluster, access), family)
}

/// The name of the slice of the Service `service`.
#[must_use]
pub fn slice_name(service: &str, family: Family) -> String {
    match family {
        Family::V4 => service.to_owned(),
        Family::V6 => format!("{service}-v6"),
    }
}

/// Builds the slice of the read-write Service. Without a primary it is empty, and connections are
/// refused immediately. The caller passes the primary only while its endpoint may be published. It
/// need not be serving yet, because a promoted node holds requests until it can.
///
/// # Panics
///
/// If the target is not the primary. Routing writes elsewhere is a bug in the caller.
#[must_use]
pub fn read_write(
    cluster: &ValidatedCluster,
    slice_family: Family,
    primary: Option<&Target>,
) -> EndpointSlice {
    assert!(
        primary.is_none_or(|target| target.role == NodeRole::Primary),
        "only the primary may be published for writes"
    );
    slice(
        cluster,
        Access::ReadWrite,
        slice_family,
        primary.into_iter(),
    )
}

/// Builds the slice of a read Service.
///
/// `Read` routes to every readable node. `ReadOnly` routes to read replicas, and to the synchronous
/// standby if the spec opts in. If none of those is readable it falls back to the primary, because
/// a three-node cluster loses its only replica during every rolling update.
///
/// # Panics
///
/// If `access` is `ReadWrite`; use [`read_write`] for that.
#[must_use]
pub fn read(
    cluster: &ValidatedCluster,
    access: Access,
    slice_family: Family,
    targets: &[Target],
) -> EndpointSlice {
    assert!(
        access != Access::ReadWrite,
        "use read_write() for the read-write slice"
    );
    let readable = || targets.iter().filter(|target| target.readable);
    let is_eligible = |target: &Target| match target.role {
        NodeRole::Replica => true,
        NodeRole::Synchronous => {
            access == Access::Read || cluster.services.read_only_from_synchronous
        }
        NodeRole::Primary => access == Access::Read,
    };
    let none_eligible = !readable().any(is_eligible);
    let selected = readable().filter(|target| {
        is_eligible(target) || (none_eligible && target.role == NodeRole::Primary)
    });
    slice(cluster, access, slice_family, selected)
}

/// Builds the slice of a replica group's Service, from the nodes that the plan has serving.
#[must_use]
pub fn group(group: &ValidatedCluster, slice_family: Family, serving: &[Target]) -> EndpointSlice {
    slice(group, Access::ReadOnly, slice_family, serving.iter())
}

/// Builds the slice of the Service `NAME-feed`.
#[must_use]
pub fn feed(cluster: &ValidatedCluster, slice_family: Family, targets: &[Target]) -> EndpointSlice {
    let service = site::feed_service_name(&cluster.name);
    let port = named_port(feed::PORT_NAME, limits::PORT_FEED);
    slice_of(cluster, &service, &port, slice_family, targets.iter())
}

/// Builds the slice of the Service `NAME-ha`. The `draining` targets get new connections only if none
/// is `ready`. They count as serving, because older versions of Cilium drop all others.
#[must_use]
pub fn forwarding(
    cluster: &ValidatedCluster,
    slice_family: Family,
    ready: &[Target],
    draining: &[Target],
) -> EndpointSlice {
    let service = addresses::forwarding_service_name(&cluster.name);
    let port = named_port(PORT_NAME_CLIENT, service::node_port(cluster));
    let slice_with =
        |targets: &[Target]| slice_of(cluster, &service, &port, slice_family, targets.iter());
    let mut slice = slice_with(ready);
    let terminating = |endpoint| Endpoint {
        conditions: Some(EndpointConditions {
            ready: Some(false),
            serving: Some(true),
            terminating: Some(true),
        }),
        ..endpoint
    };
    let draining = slice_with(draining).endpoints.into_iter().flatten();
    let endpoints = slice.endpoints.get_or_insert_default();
    endpoints.extend(draining.map(terminating));
    slice
}

/// The endpoints of `slice`, whose list is optional.
#[must_use]
pub fn listed(slice: &EndpointSlice) -> &[Endpoint] {
    slice.endpoints.as_deref().unwrap_or_default()
}

/// Builds the slice of the Service `NAME-nodes`, from which DNS derives each node's name.
#[must_use]
pub fn nodes(
    cluster: &ValidatedCluster,
    slice_family: Family,
    targets: &[Target],
) -> EndpointSlice {
    let service = addresses::nodes_service_name(&cluster.name);
    let port = named_port(PORT_NAME_CLIENT, service::node_port(cluster));
    let mut slice = slice_of(cluster, &service, &port, slice_family, targets.iter());
    // kube-proxy ignores slices with this label, so a change cannot delay that of another Service.
    let labels = slice.metadata.labels.get_or_insert_default();
    labels.insert("service.kubernetes.io/headless".to_owned(), String::new());
    for endpoint in slice.endpoints.iter_mut().flatten() {
        endpoint.hostname = endpoint
            .target_ref
            .as_ref()
            .and_then(|target| target.name.clone());
    }
    slice
}

/// A node's address that stands in for the relays of some hosts, or without any, for all relays.
#[derive(Clone, Debug)]
pub struct StandIn<'a> {
    /// The node.
    pub target: Target,
    /// The hosts.
    pub hosts: &'a [&'a str],
}

/// The names of the slices that [`relay_primary`] and [`relay_followers`] build.
#[must_use]
pub fn relay_slice_names(cluster: &str, family: Family) -> [String; 2] {
    [addresses::relay_name(cluster), relay::private_name(cluster)]
        .map(|name| slice_name(&name, family))
}

/// Builds the slice that leads clients of `NAME-relay` to the primary.
#[must_use]
pub fn relay_primary(
    cluster: &ValidatedCluster,
    slice_family: Family,
    stand_ins: &[StandIn<'_>],
) -> EndpointSlice {
    relay_slice(
        cluster,
        cluster.profile().read_write_port,
        slice_family,
        stand_ins,
    )
}

/// Builds the slice that leads clients of `NAME-relay` to followers, if the interface forwards. It has
/// the relays' port, because OVN-Kubernetes keeps only one number for a port's name.
#[must_use]
pub fn relay_followers(
    cluster: &ValidatedCluster,
    slice_family: Family,
    stand_ins: &[StandIn<'_>],
) -> Option<EndpointSlice> {
    let profile = cluster.profile();
    let port = profile.forwarding_port.and(Some(profile.read_write_port))?;
    let mut slice = relay_slice(cluster, port, slice_family, stand_ins);
    let [_, name] = relay_slice_names(&cluster.name, slice_family);
    slice.metadata.name = Some(name);
    Some(slice)
}

fn relay_slice(
    cluster: &ValidatedCluster,
    port: u16,
    slice_family: Family,
    stand_ins: &[StandIn<'_>],
) -> EndpointSlice {
    let service = addresses::relay_name(&cluster.name);
    let port = named_port(PORT_NAME_CLIENT, port);
    let mut slice = slice_of(cluster, &service, &port, slice_family, [].iter());
    let further = service::further_relay_ports(cluster);
    let further = further.map(|(name, number)| named_port(name, number));
    slice.ports.get_or_insert_default().extend(further);
    let routing = cluster.relay.as_ref().map(|relay| relay.routing);
    let hint = |host: &&str| ForNode {
        name: (*host).to_owned(),
    };
    let build = |StandIn { target, hosts }: &StandIn<'_>| Endpoint {
        node_name: hosts.first().map(|host| (*host).to_owned()),
        hints: (routing == Some(Routing::PreferSameNode)).then(|| EndpointHints {
            for_nodes: Some(hosts.iter().map(hint).collect()),
            for_zones: None,
        }),
        ..endpoint(cluster, target)
    };
    let endpoints = (stand_ins.iter())
        .filter(|stand_in| family(stand_in.target.address) == slice_family)
        .map(build);
    slice.endpoints = Some(endpoints.collect());
    slice
}

fn slice<'a>(
    cluster: &ValidatedCluster,
    access: Access,
    slice_family: Family,
    targets: impl Iterator<Item = &'a Target>,
) -> EndpointSlice {
    let service = service::name(&cluster.prefix(), access);
    let port = named_port(PORT_NAME_CLIENT, service::port(cluster, access));
    slice_of(cluster, &service, &port, slice_family, targets)
}

fn named_port(name: &str, number: u16) -> EndpointPort {
    EndpointPort {
        name: Some(name.to_owned()),
        port: Some(number.into()),
        protocol: Some("TCP".to_owned()),
        ..EndpointPort::default()
    }
}

fn slice_of<'a>(
    cluster: &ValidatedCluster,
    service: &str,
    port: &EndpointPort,
    slice_family: Family,
    targets: impl Iterator<Item = &'a Target>,
) -> EndpointSlice {
    let mut labels = meta::labels(cluster);
    labels.insert(LABEL_SERVICE_NAME.to_owned(), service.to_owned());
    labels.insert(
        "endpointslice.kubernetes.io/managed-by".to_owned(),
        names::MANAGED_BY.to_owned(),
    );
    let mut endpoints: Vec<Endpoint> = targets
        .filter(|target| family(target.address) == slice_family)
        .map(|target| endpoint(cluster, target))
        .collect();
    // Sort, so that reordered targets cause no update and no work for kube-proxy.
    endpoints.sort_by(|one, other| one.addresses.cmp(&other.addresses));
    EndpointSlice {
        metadata: meta::owned(cluster, slice_name(service, slice_family), labels),
        address_type: match slice_family {
            Family::V4 => "IPv4",
            Family::V6 => "IPv6",
        }
        .to_owned(),
        endpoints: Some(endpoints),
        ports: Some(vec![port.clone()]),
    }
}

fn endpoint(cluster: &ValidatedCluster, target: &Target) -> Endpoint {
    Endpoint {
        addresses: vec![target.address.to_string()],
        conditions: Some(EndpointConditions {
            ready: Some(true),
            serving: Some(true),
            terminating: Some(false),
        }),
        node_name: target.host.clone(),
        zone: target.zone.clone(),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            name: Some(target.pod.clone()),
            namespace: Some(cluster.namespace.clone()),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}
