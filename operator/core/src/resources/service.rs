//! The Services of a cluster. They have no selectors: the operator writes their endpoints itself as
//! soon as a view is recorded.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use standby_api::Interface;

use super::meta;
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

    /// The suffix of the Service's name.
    #[must_use]
    pub fn suffix(self) -> &'static str {
        match self {
            Self::ReadWrite => "rw",
            Self::ReadOnly => "ro",
            Self::Read => "r",
        }
    }
}

/// The name of a cluster's Service.
#[must_use]
pub fn name(cluster: &str, access: Access) -> String {
    format!("{cluster}-{}", access.suffix())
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
    let port = port(cluster, access).into();
    let template = match access {
        Access::ReadWrite => cluster.services.read_write.clone(),
        Access::ReadOnly => cluster.services.read_only.clone(),
        Access::Read => cluster.services.read.clone(),
    };
    let mut labels = template.labels;
    labels.extend(meta::labels(cluster));
    let mut metadata = meta::owned(cluster, name(&cluster.prefix(), access), labels);
    metadata.annotations = Some(template.annotations).filter(|all| !all.is_empty());
    let source_ranges = template.load_balancer_source_ranges;
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(template.type_.as_str().to_owned()),
            ip_family_policy: Some("PreferDualStack".to_owned()),
            load_balancer_class: template.load_balancer_class,
            load_balancer_source_ranges: Some(source_ranges).filter(|all| !all.is_empty()),
            ports: Some(vec![ServicePort {
                name: Some(PORT_NAME_CLIENT.to_owned()),
                port,
                target_port: Some(IntOrString::Int(port)),
                node_port: template.node_port,
                protocol: Some("TCP".to_owned()),
                ..ServicePort::default()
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
