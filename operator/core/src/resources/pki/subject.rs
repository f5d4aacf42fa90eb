//! The holders of certificates, and the names that each one gets.

use rcgen::ExtendedKeyUsagePurpose;
use standby_api::addresses;
use standby_core::credentials::Credential;
use standby_core::identity;

use crate::resources::limits;
use crate::resources::secret_keys::{
    KEY_CA, KEY_CERTIFICATE, KEY_FEED_CA, KEY_FEED_CERTIFICATE, KEY_FEED_PRIVATE, KEY_PRIVATE,
};
use crate::resources::service::{self, Access};
use crate::spec::groups::{self, member_of};
use crate::spec::validate::ValidatedCluster;

/// The holder of a certificate, which determines its names and key usages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// A node. It serves clients, peers and the operator, and connects to other nodes. A member of
    /// a replica group also serves the group's Service.
    Node {
        /// The cluster's name.
        cluster: &'a str,
        /// The cluster's namespace.
        namespace: &'a str,
        /// The pod's name.
        pod: &'a str,
    },
    /// A node's feed port, as other sites see it.
    Feed,
    /// The site with this name, as a subscriber of the feed.
    Site(&'a str),
    /// An application.
    Client,
    /// The declared etcd user with this name and credential.
    User(&'a str, Credential),
    /// The operator, as a client of the nodes.
    Operator,
    /// The archiver's control port. It is no client certificate, so it opens no port of a node.
    Archiver,
    /// The mirror. It serves the operator, and connects to the nodes' control ports.
    Mirror,
}

impl<'a> Subject<'a> {
    /// The subject of the node `pod`.
    #[must_use]
    pub fn of_node(cluster: &'a str, namespace: &'a str, pod: &'a str) -> Self {
        Self::Node {
            cluster,
            namespace,
            pod,
        }
    }

    pub(super) fn valid_days(&self) -> i64 {
        match self {
            Self::Node { .. } | Self::Feed | Self::Operator | Self::Mirror | Self::Archiver => {
                limits::CERTIFICATE_VALID_DAYS
            }
            Self::Client | Self::User(..) | Self::Site(_) => limits::CLIENT_CERTIFICATE_VALID_DAYS,
        }
    }

    /// The common name, which etcd takes as the name of a user.
    pub(super) fn common_name(&self) -> String {
        match self {
            Self::User(name, _) => (*name).to_owned(),
            _ => self.names().swap_remove(0),
        }
    }

    /// The organizational unit, which holds a user's credential. 0.10.0 does not look at it, so a rollback
    /// replaces no certificate.
    pub(super) fn unit(&self) -> Option<String> {
        match self {
            Self::User(_, credential) if *credential != Credential::default() => {
                Some(credential.to_string())
            }
            _ => None,
        }
    }

    /// The DNS names in the certificate.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        match self {
            Self::Node {
                cluster,
                namespace,
                pod,
            } => {
                let mut names = vec![(*pod).to_owned(), identity::NODE.to_owned()];
                for access in Access::ALL {
                    names.extend(service_names(service::name(cluster, access), namespace));
                }
                names.push("localhost".to_owned());
                if let Some((group, _)) = member_of(cluster, pod) {
                    let service = service::name(&groups::prefix(cluster, group), Access::ReadOnly);
                    names.extend(service_names(service, namespace));
                }
                names
            }
            Self::Feed => vec![identity::FEED.to_owned()],
            Self::Site(site) => vec![format!("{site}{}", identity::SITE_SUFFIX)],
            Self::Client => vec![identity::CLIENT.to_owned()],
            Self::User(name, _) => vec![format!("{name}{}", identity::USER_SUFFIX)],
            Self::Operator => vec![identity::OPERATOR.to_owned()],
            Self::Archiver => vec![identity::ARCHIVER.to_owned()],
            Self::Mirror => vec![identity::MIRROR.to_owned()],
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Node { .. } => "node",
            Self::Feed => "feed",
            Self::Site(_) => "site",
            Self::Client => "client",
            Self::User(..) => "user",
            Self::Operator => "operator",
            Self::Archiver => "archiver",
            Self::Mirror => "mirror",
        }
    }

    pub(super) fn usages(&self) -> Vec<ExtendedKeyUsagePurpose> {
        match self {
            Self::Node { .. } | Self::Mirror => {
                vec![
                    ExtendedKeyUsagePurpose::ServerAuth,
                    ExtendedKeyUsagePurpose::ClientAuth,
                ]
            }
            Self::Feed | Self::Archiver => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Self::Client | Self::User(..) | Self::Operator | Self::Site(_) => {
                vec![ExtendedKeyUsagePurpose::ClientAuth]
            }
        }
    }

    /// The Secret keys of its certificate, its private key and the trusted CAs.
    pub(super) fn keys(&self) -> [&'static str; 3] {
        match self {
            Self::Feed => [KEY_FEED_CERTIFICATE, KEY_FEED_PRIVATE, KEY_FEED_CA],
            _ => [KEY_CERTIFICATE, KEY_PRIVATE, KEY_CA],
        }
    }
}

/// The DNS names of a Service.
fn service_names(name: String, namespace: &str) -> [String; 4] {
    [
        format!("{name}.{namespace}"),
        format!("{name}.{namespace}.svc"),
        format!("{name}.{namespace}.svc.cluster.local"),
        name,
    ]
}

/// The names that the node `pod` needs beyond those of its [`Subject`]: `tls.extraNames`, those that
/// depend on the spec, and its Services in the cluster's DNS domain.
#[must_use]
pub fn extra_names(cluster: &ValidatedCluster, pod: &str) -> Vec<String> {
    let mut names = cluster.certificates.extra_names.clone();
    let candidate = candidate_names(cluster, pod);
    names.extend_from_slice(&candidate);
    if let Some(domain) = &cluster.certificates.cluster_domain {
        let own = Subject::of_node(&cluster.name, &cluster.namespace, pod).names();
        let suffix = format!(".{}.svc", cluster.namespace);
        let all = own.iter().chain(&candidate);
        let services = all.filter(|name| name.ends_with(&suffix));
        names.extend(services.map(|service| format!("{service}.{domain}")));
    }
    names
}

/// The names that lead only to nodes which may become primary, as a replica cluster's own may. The
/// relay's is there before the relay, because a new certificate takes a minute to reach a node.
fn candidate_names(cluster: &ValidatedCluster, pod: &str) -> Vec<String> {
    let own = cluster.for_node(pod);
    if own.group.is_some() && own.never_promoted {
        return Vec::new();
    }
    let name = &cluster.name;
    let forwards = cluster.profile().forwarding_port.is_some();
    let hosts = [
        forwards.then(|| addresses::forwarding_service_name(name)),
        Some(addresses::relay_name(name)),
        Some(addresses::node_host_name(name, pod)),
    ];
    let hosts = hosts.into_iter().flatten();
    hosts
        .flat_map(|host| service_names(host, &cluster.namespace))
        .collect()
}
