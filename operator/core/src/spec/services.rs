//! Validates the Services, and decides which clients may reach them.

use standby_api::{
    Interface, NetworkSource, ServiceOptions, ServiceTemplate, ServiceType, StandbyClusterSpec,
    access,
};

use super::invalid::Invalid;
use super::metadata::{check_reserved, malformed};
use super::sites::is_cidr;
use super::validated::ValidatedCluster;

impl ValidatedCluster {
    /// The sources that the `NetworkPolicy` admits as clients. An empty list admits all, which is
    /// the default only where clients must authenticate.
    #[must_use]
    pub fn client_sources(&self) -> Vec<NetworkSource> {
        let Some(policy) = &self.network_policy else {
            return Vec::new();
        };
        access::client_sources(policy, !self.any_pod_relies_on_policy())
    }

    /// During an update, some pods still serve by the settings of an earlier spec.
    pub(crate) fn specs_in_use(&self) -> impl Iterator<Item = &Self> {
        let earlier = [&self.history.last_healthy, &self.history.previous];
        earlier.into_iter().flatten().map(Box::as_ref).chain([self])
    }

    /// Whether only the `NetworkPolicy` keeps clients from the pods of this spec.
    #[must_use]
    pub fn relies_on_policy(&self) -> bool {
        self.network_policy.is_some() && !self.authenticates_clients()
    }

    /// Whether that holds for any pod that runs, or is to.
    #[must_use]
    pub fn any_pod_relies_on_policy(&self) -> bool {
        let has_open_pod = self.network_policy.is_some() && self.history.has_open_pod;
        has_open_pod || self.specs_in_use().any(Self::relies_on_policy)
    }

    pub(crate) fn authenticates_clients(&self) -> bool {
        let has_password = self.pod.interface_options.root_password.is_some();
        access::needs_credentials(self.pod.tls.client, has_password)
    }
}

pub(super) fn validate(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) -> ServiceOptions {
    let given = &spec.services;
    if given.high_availability.is_some() && spec.interface.profile().forwarding_port.is_none() {
        let field = "spec.services.highAvailability";
        errors.push(Invalid::other_interface(
            field,
            Interface::Etcd,
            spec.interface,
        ));
    }
    for (name, template) in templates(given) {
        let field = format!("spec.services.{name}.labels");
        check_reserved(errors, &field, &template.labels);
        let field = format!("spec.services.{name}.loadBalancerSourceRanges");
        check_cidrs(errors, &field, template.load_balancer_source_ranges.iter());
    }
    check_sources(spec, errors);
    given.clone()
}

fn templates(given: &ServiceOptions) -> impl Iterator<Item = (&str, &ServiceTemplate)> {
    let all = [
        ("readWrite", &given.read_write),
        ("readOnly", &given.read_only),
        ("read", &given.read),
        ("highAvailability", &given.high_availability),
    ];
    all.into_iter()
        .filter_map(|(name, template)| Some((name, template.as_ref()?)))
}

/// Checks that `clientsFrom` can be written, and restricts what nothing else does.
pub(super) fn check_sources(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) {
    let sources = || spec.network_policy.clients_from.iter();
    let blocks = || sources().filter_map(|source| source.cidr.as_ref());
    check_cidrs(errors, "spec.networkPolicy.clientsFrom[].cidr", blocks());
    for source in sources() {
        for (kind, labels) in [
            ("namespaceLabels", &source.namespace_labels),
            ("podLabels", &source.pod_labels),
        ] {
            let field = format!("spec.networkPolicy.clientsFrom[].{kind}");
            errors.extend((labels.iter()).filter_map(|(key, value)| malformed(&field, key, value)));
        }
    }
    let needs_blocks = !access::needs_credentials(spec.tls.client, spec.etcd.auth.is_some())
        && spec.network_policy.enabled
        && blocks().next().is_none();
    for (name, template) in templates(&spec.services).filter(|_| needs_blocks) {
        if template.type_ == ServiceType::LoadBalancer
            && template.load_balancer_source_ranges.is_empty()
        {
            let field = format!("spec.services.{name}.loadBalancerSourceRanges");
            let problem = "or a cidr in spec.networkPolicy.clientsFrom must restrict the load balancer, \
                           because clients need no credentials";
            errors.push(Invalid::field(field, problem));
        }
    }
}

fn check_cidrs<'a>(
    errors: &mut Vec<Invalid>,
    field: &str,
    blocks: impl Iterator<Item = &'a String>,
) {
    errors.extend(blocks.filter(|block| !is_cidr(block)).map(|block| {
        let problem = format!("must hold CIDR blocks, such as 10.1.0.0/16, was {block:?}");
        Invalid::field(field, problem)
    }));
}
