//! The `NetworkPolicy` that restricts access to each port of a cluster's pods.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
    NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use standby_api::{NetworkSource, names};

use super::{limits, meta, service};
use crate::spec::sites::network;
use crate::spec::validate::ValidatedCluster;

/// Builds the policy, unless the spec disables it. A group that never takes over has its own policy.
#[must_use]
pub fn network_policy(cluster: &ValidatedCluster) -> Option<NetworkPolicy> {
    let options = cluster.network_policy.as_ref()?;
    let sources = cluster.client_sources();
    let candidates = pods(meta::selector_labels(&cluster.name));
    let nodes = if cluster.serves_feed() {
        pods([(names::LABEL_CLUSTER.to_owned(), cluster.name.clone())].into())
    } else {
        candidates.clone()
    };
    let profile = cluster.profile();
    let forwarders = profile.forwards_requests.then(|| nodes.clone());
    let clients = sources.iter().map(source).chain(forwarders);
    let clients = (!sources.is_empty()).then(|| clients.collect());
    let has_host_relays = cluster
        .relay
        .iter()
        .any(|relay| relay.routing.has_host_relays());
    // Without a namespace selector, the relay's labels count only in the cluster's own namespace.
    let admits_relay = has_host_relays && !cluster.never_promoted && !sources.is_empty();
    let relay = admits_relay.then(|| vec![pods(meta::relay_selector_labels(&cluster.name))]);
    let open_feed = cluster
        .sites
        .feed
        .as_ref()
        .filter(|_| cluster.group.is_none());
    let mirror = cluster.backups.followed();
    let mirror = mirror.map(|_| vec![pods(meta::task_selector_labels(&cluster.name))]);
    let rules = [
        Some(allow(client_ports(cluster), clients)),
        relay.map(|relay| allow(client_ports(cluster), Some(relay))),
        (!cluster.never_promoted).then(|| allow([limits::PORT_PEER], Some(vec![candidates]))),
        Some(allow([limits::PORT_CONTROL], Some(vec![operator(cluster)]))),
        mirror.map(|mirror| allow([limits::PORT_CONTROL], Some(mirror))),
        Some(allow([limits::PORT_PROBE], Some(vec![any_pod()]))),
        cluster
            .serves_feed()
            .then(|| allow([limits::PORT_FEED], Some(vec![nodes]))),
        open_feed.map(|open| {
            let sites = open.from.iter().map(|cidr| addresses(cidr));
            allow(
                [limits::PORT_FEED],
                (!open.from.is_empty()).then(|| sites.collect()),
            )
        }),
    ];
    // Any egress rule denies all other egress, which a sidecar may need.
    let egress = options.egress.then(|| egress(cluster));
    let ingress = rules.into_iter().flatten().collect();
    Some(NetworkPolicy {
        metadata: meta::owned(cluster, cluster.prefix(), meta::labels(cluster)),
        spec: Some(spec(meta::selector(cluster), ingress, egress)),
    })
}

/// Builds the policy of the relay's pods, unless the spec disables policies. They admit the same
/// clients as the nodes, so the relay is no way around the cluster's policy.
pub(super) fn relay_spec(cluster: &ValidatedCluster) -> Option<NetworkPolicySpec> {
    let options = cluster.network_policy.as_ref()?;
    let sources = cluster.client_sources();
    let clients = (!sources.is_empty()).then(|| sources.iter().map(source).collect());
    let egress = options.egress.then(|| {
        // In a replica cluster, these are its own nodes.
        let nodes = NetworkPolicyPeer {
            pod_selector: Some(meta::selector(cluster)),
            ..NetworkPolicyPeer::default()
        };
        let to_nodes = NetworkPolicyEgressRule {
            to: Some(vec![nodes]),
            ports: Some(
                client_ports(cluster)
                    .chain([limits::PORT_PROBE])
                    .map(tcp)
                    .collect(),
            ),
        };
        vec![to_nodes, to_dns()]
    });
    let relays = matching(meta::relay_selector_labels(&cluster.name));
    let ingress = vec![
        allow(relayed_ports(cluster), clients),
        allow([limits::PORT_PROBE], Some(vec![any_pod()])),
    ];
    Some(spec(relays, ingress, egress))
}

/// A policy that restricts egress only if it has rules for it.
pub(super) fn spec(
    selector: LabelSelector,
    ingress: Vec<NetworkPolicyIngressRule>,
    egress: Option<Vec<NetworkPolicyEgressRule>>,
) -> NetworkPolicySpec {
    let mut policy_types = vec!["Ingress".to_owned()];
    policy_types.extend(egress.is_some().then(|| "Egress".to_owned()));
    NetworkPolicySpec {
        pod_selector: Some(selector),
        policy_types: Some(policy_types),
        ingress: Some(ingress),
        egress,
    }
}

/// The client ports that both the nodes and the relays have.
fn relayed_ports(cluster: &ValidatedCluster) -> impl Iterator<Item = u16> {
    let further = service::further_relay_ports(cluster).map(|(_, port)| port);
    std::iter::once(cluster.profile().read_write_port).chain(further)
}

/// The client ports of a node. A relay uses the forwarding port while it cannot reach the primary.
fn client_ports(cluster: &ValidatedCluster) -> impl Iterator<Item = u16> {
    let forwarding = cluster.profile().forwarding_port;
    relayed_ports(cluster).chain(forwarding.filter(|_| !cluster.never_promoted))
}

/// Nodes connect to each other by address, and to another site by name.
fn egress(cluster: &ValidatedCluster) -> Vec<NetworkPolicyEgressRule> {
    let profile = cluster.profile();
    let forwarded = profile.forwards_requests.then_some(profile.read_write_port);
    let to_nodes = forwarded
        .into_iter()
        .chain([limits::PORT_PEER, limits::PORT_FEED]);
    let nodes = [(names::LABEL_CLUSTER.to_owned(), cluster.name.clone())];
    let mut rules = vec![NetworkPolicyEgressRule {
        to: Some(vec![pods(nodes.into())]),
        ports: Some(to_nodes.map(tcp).collect()),
    }];
    if let Some(other_site) = &cluster.sites.replica_of {
        let endpoints = other_site.endpoints.iter();
        let ports =
            endpoints.filter_map(|endpoint| endpoint.rsplit_once(':')?.1.parse::<u16>().ok());
        // If the site is in this Kubernetes cluster, the policy sees the port of its pods.
        let ports: BTreeSet<u16> = ports.chain([limits::PORT_FEED]).collect();
        rules.push(NetworkPolicyEgressRule {
            to: None,
            ports: Some(ports.into_iter().map(tcp).collect()),
        });
        rules.push(to_dns());
    }
    rules
}

fn to_dns() -> NetworkPolicyEgressRule {
    let ports = limits::PORTS_DNS.map(|port| [tcp(port), udp(port)]);
    NetworkPolicyEgressRule {
        to: None,
        ports: Some(ports.concat()),
    }
}

fn tcp(port: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::Int(port.into())),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    }
}

fn udp(port: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        protocol: Some("UDP".to_owned()),
        ..tcp(port)
    }
}

/// The pods with these labels in the policy's own namespace.
fn pods(labels: BTreeMap<String, String>) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: Some(matching(labels)),
        ..NetworkPolicyPeer::default()
    }
}

fn any_pod() -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    }
}

pub(super) fn allow(
    ports: impl IntoIterator<Item = u16>,
    from: Option<Vec<NetworkPolicyPeer>>,
) -> NetworkPolicyIngressRule {
    NetworkPolicyIngressRule {
        from,
        ports: Some(ports.into_iter().map(tcp).collect()),
    }
}

pub(super) fn matching(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector {
        match_labels: Some(labels),
        ..LabelSelector::default()
    }
}

pub(super) fn operator(cluster: &ValidatedCluster) -> NetworkPolicyPeer {
    let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    NetworkPolicyPeer {
        namespace_selector: Some(matching(BTreeMap::from([pair(
            "kubernetes.io/metadata.name",
            &cluster.operator_namespace,
        )]))),
        pod_selector: Some(matching(BTreeMap::from([
            pair("app.kubernetes.io/name", names::APP_NAME),
            pair("app.kubernetes.io/component", names::COMPONENT_OPERATOR),
        ]))),
        ip_block: None,
    }
}

fn addresses(cidr: &str) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        ip_block: Some(IPBlock {
            cidr: network(cidr).unwrap_or_else(|| cidr.to_owned()),
            except: None,
        }),
        ..NetworkPolicyPeer::default()
    }
}

fn source(source: &NetworkSource) -> NetworkPolicyPeer {
    if let Some(cidr) = &source.cidr {
        return addresses(cidr);
    }
    let non_empty =
        |labels: &BTreeMap<String, String>| (!labels.is_empty()).then(|| matching(labels.clone()));
    NetworkPolicyPeer {
        namespace_selector: non_empty(&source.namespace_labels),
        // The API server rejects a peer without a selector. An empty selector matches every pod in
        // the namespace.
        pod_selector: Some(non_empty(&source.pod_labels).unwrap_or_default()),
        ip_block: None,
    }
}
