use super::*;

#[test]
fn a_name_has_the_kind_of_its_service() {
    for (name, kind) in [
        ("db-relay", RouteKind::Relay),
        ("DB-Relay.shop-nodes.svc.:2379", RouteKind::Relay),
        ("db-relay:2386", RouteKind::MemberPort),
        ("db-rw:2386", RouteKind::Service),
        ("db-r.my-relay", RouteKind::Service),
        ("db-ha.shop.svc:2379", RouteKind::Service),
        ("db-3.db-nodes.shop.svc", RouteKind::Node),
        ("db-nodes", RouteKind::Unknown),
        ("db.my-relay", RouteKind::Unknown),
        ("[fd00::7]:2386", RouteKind::Unknown),
    ] {
        let route = Route::parse(name);
        assert_eq!(route.kind(), kind, "{name}");
        assert!(route.host().is_some(), "{name}");
    }
}

#[test]
fn a_malformed_name_has_neither_host_nor_port() {
    let long = format!("{}:2379", "a".repeat(LABEL_BYTES_MAX + 1));
    for name in [
        "",
        ":2379",
        "db-relay:",
        "db-relay:0",
        "db-relay:65536",
        "a,db-relay:2379",
        "a;b:2379",
        "a..b:2379",
        "fd00::7",
        "[db]:2379",
        "#initially=[a:1]",
        &long,
    ] {
        assert_eq!(Route::parse(name), Route::default(), "{name}");
    }
}
