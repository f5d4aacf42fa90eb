//! The `Endpoints` of the headless Service. kube-dns builds its records from these, not from slices.

use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use standby_api::addresses;

use super::endpoint_slice::listed;
use super::{meta, service};
use crate::spec::validate::ValidatedCluster;

/// Builds the `Endpoints` of `NAME-nodes` from the first of its slices that has any, because
/// kube-dns keeps one address per name.
#[must_use]
pub fn nodes(cluster: &ValidatedCluster, slices: &[EndpointSlice]) -> Endpoints {
    let mut labels = meta::labels(cluster);
    // Kubernetes would otherwise derive a second set of slices.
    labels.insert(
        "endpointslice.kubernetes.io/skip-mirror".into(),
        "true".into(),
    );
    labels.insert("service.kubernetes.io/headless".into(), String::new());
    let address = |endpoint: &Endpoint| {
        Some(EndpointAddress {
            ip: endpoint.addresses.first()?.clone(),
            hostname: endpoint.hostname.clone(),
            ..EndpointAddress::default()
        })
    };
    let subset = |slice: &EndpointSlice| EndpointSubset {
        addresses: Some(listed(slice).iter().filter_map(address).collect()),
        not_ready_addresses: None,
        ports: Some(vec![EndpointPort {
            name: Some(service::PORT_NAME_CLIENT.to_owned()),
            port: service::node_port(cluster).into(),
            protocol: Some("TCP".to_owned()),
            app_protocol: None,
        }]),
    };
    // The API server rejects a subset without addresses.
    let used = slices.iter().filter(|slice| !listed(slice).is_empty());
    Endpoints {
        metadata: meta::owned(
            cluster,
            addresses::nodes_service_name(&cluster.name),
            labels,
        ),
        subsets: Some(used.take(1).map(subset).collect()),
    }
}
