//! The address that a client has dialed, according to its request.
//!
//! A client that adopts the member list replaces its endpoints with the list's. If it came through a
//! relay, a load balancer or a forwarded port, the nodes' addresses may be worse or unreachable. So the
//! list repeats the client's own address. Only that client gets it, so a false one misleads no other.

use http::Request;
use http::header::HOST;
use http::uri::Authority;
use standby_core::route::{ETCD_PORT, MEMBER_PORTS, Route, RouteKind};
use standby_interface::MemberInfo;

/// The server that `request` names.
pub(super) fn requested_route<B>(request: &Request<B>) -> Option<Route> {
    let in_header = || request.headers().get(HOST)?.to_str().ok();
    let authority = request.uri().authority().map(Authority::as_str);
    authority.or_else(in_header).map(Route::parse)
}

/// The extension of a request for the member list. It does not hold the connection's route, because a
/// proxy may carry the requests of several clients on one connection.
#[derive(Clone, Debug)]
pub(crate) struct Dialed(Route);

impl Dialed {
    /// Marks `request`, if it asks for the member list by gRPC or through the gateway.
    pub(super) fn attach<B>(request: &mut Request<B>) {
        let path = request.uri().path();
        if (path.ends_with("/MemberList") || path.ends_with("/member/list"))
            && let Some(route) = requested_route(request)
        {
            request.extensions_mut().insert(Self(route));
        }
    }

    /// The URLs with which the client keeps its route, separated by commas, in place of `advertised`.
    ///
    /// Returns `None` if `advertised` is better: the name is malformed or a single node's, or the node is
    /// standalone.
    ///
    /// Some older Go clients send no port. It is known only for the cluster's own Services. At any other
    /// host, another etcd may have the usual port, and would take the client's writes.
    pub(crate) fn urls(&self, members: &[MemberInfo], advertised: &str) -> Option<String> {
        let route = &self.0;
        let host = route.host()?;
        for member in members {
            if Route::of_url(&member.peer_url).host()? == host
                || route.names_node(&member.name, &member.ha_url)
            {
                return None;
            }
        }
        let (scheme, _) = advertised.split_once("://")?;
        let url = |port: u16| format!("{scheme}://{host}:{port}");
        match (route.kind(), route.port()) {
            (RouteKind::MemberPort, _) => Some(MEMBER_PORTS.map(url).join(",")),
            (_, Some(port)) => Some(url(port)),
            (RouteKind::Relay | RouteKind::Service, None) => route
                .names_service_beside(advertised)
                .then(|| url(ETCD_PORT)),
            (RouteKind::Node | RouteKind::Unknown, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ_WRITE: &str = "https://db-rw.shop.svc:2379";
    const NODE: &str = "https://db-1.db-nodes.shop.svc:2384";
    const PEER: &str = "https://[fd00::1]:2380";

    fn urls(authority: &str, peer_url: &str, advertised: &str) -> Option<String> {
        let member = MemberInfo {
            name: "db-1".to_owned(),
            primary: true,
            synchronous: false,
            peer_url: peer_url.to_owned(),
            client_url: READ_WRITE.to_owned(),
            ha_url: NODE.to_owned(),
        };
        Dialed(Route::parse(authority)).urls(&[member], advertised)
    }

    #[test]
    fn only_a_well_formed_shared_address_is_repeated() {
        let member_ports = "https://db-relay:2385,https://db-relay:2386,https://db-relay:2387";
        for (authority, expected) in [
            ("lb.example.org:443", Some("https://lb.example.org:443")),
            ("user@db-relay:2379", Some("https://db-relay:2379")),
            ("[fd00::9]:2386", Some("https://[fd00::9]:2386")),
            ("db-relay:2386", Some(member_ports)),
            ("db-1.db-nodes:2384", None),
            ("[fd00::1]:2379", None),
            ("db-1:2379", None),
            ("db-1.example.org:1", Some("https://db-1.example.org:1")),
            ("localhost:12379", Some("https://localhost:12379")),
            ("a,b:2379", None),
        ] {
            let urls = urls(authority, PEER, READ_WRITE);
            assert_eq!(urls.as_deref(), expected, "{authority}");
        }
    }

    #[test]
    fn a_port_is_guessed_only_for_the_clusters_own_services() {
        for (host, is_own) in [
            ("db-relay", true),
            ("db-ha.shop", true),
            ("db-relay.shop.svc.cluster.local.", true),
            ("db-relay.other.svc", false),
            ("db-rw.shop.example.org", false),
            ("other-relay", false),
            ("lb.example.org", false),
            ("localhost", false),
            ("[::1]", false),
            // This replaces the authority of Go's client 3.5.0.
            ("x", false),
        ] {
            for advertised in [READ_WRITE, NODE] {
                let expected = is_own.then(|| format!("https://{host}:2379"));
                assert_eq!(urls(host, PEER, advertised), expected, "{host}");
            }
        }
    }

    #[test]
    fn a_standalone_node_keeps_its_advertised_urls() {
        assert_eq!(urls("lb.example.org:443", "", READ_WRITE), None);
    }
}
