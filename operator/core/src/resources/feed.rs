//! The Service through which other sites reach the feed.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use standby_api::site::feed_service_name;

use super::service::tcp_port;
use super::{limits, meta};
use crate::spec::validate::ValidatedCluster;

/// The name of the port in the Service and its `EndpointSlice`; the two must agree.
pub(super) const PORT_NAME: &str = "feed";

/// Builds the Service `NAME-feed`, if the spec has a feed.
#[must_use]
pub fn service(cluster: &ValidatedCluster) -> Option<Service> {
    let feed = cluster.sites.feed.as_ref()?;
    let mut metadata = meta::owned(
        cluster,
        feed_service_name(&cluster.name),
        meta::labels(cluster),
    );
    let annotations = &feed.service_annotations;
    metadata.annotations = (!annotations.is_empty()).then(|| annotations.clone());
    Some(Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(feed.service_type.as_str().to_owned()),
            ports: Some(vec![ServicePort {
                node_port: feed.node_port,
                ..tcp_port(PORT_NAME, limits::PORT_FEED, limits::PORT_FEED)
            }]),
            ..ServiceSpec::default()
        }),
        status: None,
    })
}
