//! The address that a client has dialed, according to its request.
//!
//! A client that adopts the member list replaces its endpoints with the list's. If it came through a
//! relay, a load balancer or a forwarded port, the nodes' addresses may be worse or unreachable. So the
//! list repeats the client's own address. Only that client gets it, so a false one misleads no other.

use std::net::IpAddr;

use http::Request;
use http::header::HOST;
use http::uri::{Authority, Uri};
use standby_interface::MemberInfo;

/// The ports of a relay that each lead to another node. A node needs only one of them. But where it
/// stands in for a relay, some network plugins need each port of the Service to have the same number
/// on both.
pub const MEMBER_PORTS: [u16; 3] = [2385, 2386, 2387];

/// The port of the Services for clients, and so of their load balancers.
const SERVICE_PORT: u16 = 2379;

/// The extension of a request for the member list.
#[derive(Clone, Debug)]
pub(crate) struct Dialed(Authority);

impl Dialed {
    /// Marks `request`, if it asks for the member list by gRPC or through the gateway.
    pub(super) fn attach<B>(request: &mut Request<B>) {
        let path = request.uri().path();
        if !path.ends_with("/MemberList") && !path.ends_with("/member/list") {
            return;
        }
        let in_header = || {
            let host = Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok()?;
            // Without a port, an HTTP/1.1 client has come through a web proxy, whose scheme is unknown.
            host.port().is_some().then_some(host)
        };
        if let Some(authority) = request.uri().authority().cloned().or_else(in_header) {
            request.extensions_mut().insert(Self(authority));
        }
    }

    /// The URLs with which the client keeps its route, separated by commas, in place of `advertised`.
    ///
    /// Returns `None` if `advertised` is better: the client has dialed a single node, or the node is
    /// standalone.
    ///
    /// Some older Go clients send no port. The port of the Services is then the best guess. It
    /// can be wrong, and the host can be a mere name for TLS, so such a client also gets `advertised`.
    /// On loopback there is no guess: a forwarded port has any number, and a local etcd often has this
    /// one, and would take the client's writes.
    pub(crate) fn urls(&self, members: &[MemberInfo], advertised: &str) -> Option<String> {
        let host = self.0.host();
        for member in members {
            let peer: Uri = member.peer_url.parse().ok()?;
            if peer.host()? == host || names(&self.0, member) {
                return None;
            }
        }
        let (scheme, _) = advertised.split_once("://")?;
        let url = |port: u16| format!("{scheme}://{host}:{port}");
        let is_relay = host.split('.').next()?.ends_with("-relay");
        Some(match self.0.port_u16() {
            Some(port) if is_relay && MEMBER_PORTS.contains(&port) => {
                MEMBER_PORTS.map(url).join(",")
            }
            Some(port) => url(port),
            None if is_relay => url(SERVICE_PORT),
            None if is_loopback(host) => return None,
            None => format!("{},{advertised}", url(SERVICE_PORT)),
        })
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

/// Whether `authority` is the member's URL, its name, or its name in the headless Service.
pub(super) fn names(authority: &Authority, member: &MemberInfo) -> bool {
    let advertised = member.ha_url.split_once("://").map(|(_, rest)| rest);
    let mut labels = authority.host().split('.');
    advertised == Some(authority.as_str())
        || (labels.next() == Some(member.name.as_str())
            && labels.next().is_none_or(|label| label.ends_with("-nodes")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(authority: &'static str, peer_url: &str) -> Option<String> {
        let member = MemberInfo {
            name: "db-1".to_owned(),
            primary: true,
            synchronous: false,
            peer_url: peer_url.to_owned(),
            client_url: "https://db-rw.shop.svc:2379".to_owned(),
            ha_url: "https://db-1.db-nodes.shop.svc:2384".to_owned(),
        };
        Dialed(Authority::from_static(authority)).urls(&[member], "https://db-rw.shop.svc:2379")
    }

    #[test]
    fn only_a_shared_address_is_repeated() {
        let member_ports = "https://db-relay:2385,https://db-relay:2386,https://db-relay:2387";
        let with_guess = "https://lb.example.org:2379,https://db-rw.shop.svc:2379";
        for (authority, expected) in [
            ("lb.example.org:443", Some("https://lb.example.org:443")),
            ("user@db-relay:2379", Some("https://db-relay:2379")),
            ("[fd00::9]:2386", Some("https://[fd00::9]:2386")),
            ("db-relay:2386", Some(member_ports)),
            ("db-1.db-nodes:2384", None),
            ("[fd00::1]:2379", None),
            ("db-1:2379", None),
            ("db-1.example.org:1", Some("https://db-1.example.org:1")),
            ("db-relay", Some("https://db-relay:2379")),
            ("lb.example.org", Some(with_guess)),
            ("localhost:12379", Some("https://localhost:12379")),
            ("localhost", None),
            ("127.0.0.1", None),
            ("[::1]", None),
        ] {
            let urls = urls(authority, "https://[fd00::1]:2380");
            assert_eq!(urls.as_deref(), expected, "{authority}");
        }
    }

    #[test]
    fn a_standalone_node_keeps_its_advertised_urls() {
        assert_eq!(urls("lb.example.org:443", ""), None);
    }
}
