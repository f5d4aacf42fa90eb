//! The names and ports under which clients reach a cluster, and what a dialed name says of a client's route.
//!
//! The operator builds its Services from these constants, and nodes recognize them.

use std::net::Ipv6Addr;

/// The suffix of the Service that routes to the primary.
pub const SUFFIX_READ_WRITE: &str = "-rw";
/// The suffix of the Service that routes to replicas.
pub const SUFFIX_READ_ONLY: &str = "-ro";
/// The suffix of the Service that routes to every readable node.
pub const SUFFIX_READ: &str = "-r";
/// The suffix of the Service that routes to nodes which forward to the primary.
pub const SUFFIX_FORWARDING: &str = "-ha";
/// The suffix of the headless Service that gives each node a DNS name.
pub const SUFFIX_NODES: &str = "-nodes";
/// The suffix of the per-host relay's Service and `DaemonSet`.
pub const SUFFIX_RELAY: &str = "-relay";

/// etcd's registered client port, which is also that of its Services.
pub const ETCD_PORT: u16 = 2379;
/// The port on which an etcd node serves the whole API in any role.
pub const HA_PORT: u16 = 2384;
/// The ports of a relay that each lead to another node. A node needs only one of them. But where it
/// stands in for a relay, some network plugins need each port of the Service to have the same number
/// on both.
pub const MEMBER_PORTS: [u16; 3] = [2385, 2386, 2387];
/// The port on which the primary serves ZEO clients for reading and writing.
pub const ZEO_READ_WRITE_PORT: u16 = 8100;
/// The port on which every node serves read-only ZEO clients.
pub const ZEO_READ_ONLY_PORT: u16 = 8101;

/// The limits of DNS names (RFC 1035 §2.3.4).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// What a name has the form of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RouteKind {
    /// A relay's Service.
    Relay,
    /// One of the [`MEMBER_PORTS`] of a relay's Service.
    MemberPort,
    /// Another Service that several nodes may be behind.
    Service,
    /// One node in the headless Service.
    Node,
    /// An IP address, an alias or a malformed name. It may stand for any of the others.
    #[default]
    Unknown,
}

/// The name that a client has dialed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    kind: RouteKind,
    /// In lower case.
    host: Option<Box<str>>,
    port: Option<u16>,
}

impl Route {
    /// Parses a TLS server name or an HTTP authority. A malformed one has neither host nor port.
    #[must_use]
    pub fn parse(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        let Some((host, port)) = split_authority(&name) else {
            return Self::default();
        };
        let kind = match ServiceName::of(host).map(|service| service.suffix) {
            Some(SUFFIX_RELAY) if port.is_some_and(|port| MEMBER_PORTS.contains(&port)) => {
                RouteKind::MemberPort
            }
            Some(SUFFIX_RELAY) => RouteKind::Relay,
            Some(SUFFIX_NODES) => RouteKind::Node,
            Some(_) => RouteKind::Service,
            None => RouteKind::Unknown,
        };
        let host = Some(host.into());
        Self { kind, host, port }
    }

    /// The route of a client that dials `url`, which has no path.
    #[must_use]
    pub fn of_url(url: &str) -> Self {
        url.split_once("://")
            .map_or_else(Self::default, |(_, authority)| Self::parse(authority))
    }

    /// What the name has the form of.
    #[must_use]
    pub fn kind(&self) -> RouteKind {
        self.kind
    }

    /// The DNS name or the IP address, as in a URL.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// The port. TLS and some older Go clients name none.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Whether this leads only to the node `name`, which advertises `url`.
    #[must_use]
    pub fn names_node(&self, name: &str, url: &str) -> bool {
        let Some(host) = self.host() else {
            return false;
        };
        let advertised = Self::of_url(url);
        let has_its_port = self.port.is_none() || self.port == advertised.port;
        host == name
            || (self.kind == RouteKind::Node && host.split('.').next() == Some(name))
            || (advertised.host() == Some(host) && has_its_port)
    }

    /// Whether this is a Service of the cluster that advertises `url` under one of its Services.
    #[must_use]
    pub fn names_service_beside(&self, url: &str) -> bool {
        let advertised = Self::of_url(url);
        let [dialed, own] = [self, &advertised].map(|route| ServiceName::of(route.host()?));
        dialed.zip(own).is_some_and(|(dialed, own)| {
            // A client may leave out the namespace, or add the cluster's DNS domain.
            let mut labels = (dialed.domain.split_terminator('.')).zip(own.domain.split('.'));
            dialed.cluster == own.cluster && labels.all(|(dialed, own)| dialed == own)
        })
    }
}

/// The parts of `CLUSTER-SUFFIX.DOMAIN`, or of `NODE.CLUSTER-nodes.DOMAIN`.
struct ServiceName<'a> {
    cluster: &'a str,
    suffix: &'a str,
    domain: &'a str,
}

impl<'a> ServiceName<'a> {
    fn of(host: &'a str) -> Option<Self> {
        let shared = [
            SUFFIX_RELAY,
            SUFFIX_READ_WRITE,
            SUFFIX_READ_ONLY,
            SUFFIX_READ,
            SUFFIX_FORWARDING,
        ];
        Self::with_suffix(host, &shared)
            .or_else(|| Self::with_suffix(host.split_once('.')?.1, &[SUFFIX_NODES]))
    }

    fn with_suffix(host: &'a str, suffixes: &[&str]) -> Option<Self> {
        let (service, domain) = host.split_once('.').unwrap_or((host, ""));
        let (cluster, suffix) = service.split_at(service.rfind('-')?);
        suffixes.contains(&suffix).then_some(Self {
            cluster,
            suffix,
            domain,
        })
    }
}

/// The host and the port of `[USER@]HOST[:PORT]`, if both are well-formed.
fn split_authority(authority: &str) -> Option<(&str, Option<u16>)> {
    let address = authority.rsplit('@').next()?;
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, Some(port.parse().ok()?)),
        _ => (address, None),
    };
    (is_host(host) && port != Some(0)).then_some((host, port))
}

fn is_host(host: &str) -> bool {
    if let Some(address) = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        return address.parse::<Ipv6Addr>().is_ok();
    }
    // Docker Compose puts underscores into names.
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let name = host.strip_suffix('.').unwrap_or(host);
    name.len() <= NAME_BYTES_MAX
        && (name.split('.')).all(|label| {
            (1..=LABEL_BYTES_MAX).contains(&label.len()) && label.bytes().all(is_valid)
        })
}

#[cfg(test)]
mod tests;
