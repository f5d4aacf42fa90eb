use super::*;

#[test]
fn names_and_addresses_of_both_families_parse() {
    for (text, host, client_port, probe_port) in [
        ("db-nodes.shop.svc:2379", "db-nodes.shop.svc", 2379, 2382),
        ("10.0.0.5:8100:9000", "10.0.0.5", 8100, 9000),
        ("[fd00::5]:2379", "fd00::5", 2379, 2382),
        ("[::1]:1:2", "::1", 1, 2),
    ] {
        let expected = Seed {
            host: host.to_owned(),
            client_port,
            probe_port,
        };
        assert_eq!(text.parse(), Ok(expected));
    }
}

#[test]
fn malformed_values_are_refused() {
    for text in [
        "",
        "db",
        "db:",
        ":2379",
        "db:0",
        "db:65536",
        "db:1:2:3",
        "db:2382",
        "d b:2379",
        "https://db:2379",
        "fd00::5:2379",
        "[db]:2379",
        "[::1]",
    ] {
        assert!(text.parse::<Seed>().is_err(), "{text}");
    }
}
