use super::*;

#[test]
fn a_nodes_file_may_have_comments_blank_lines_and_windows_line_ends() {
    let text = "\u{feff}# db\r\n10.0.0.1:2379\r\n\r\n  [fd00::2]:8100:9000 \r\n";
    let found = parse_addresses(text.as_bytes()).unwrap();
    let ports = |address: &NodeAddress| format!("{address} {}", address.probe_port);
    let found: Vec<String> = found.iter().map(ports).collect();
    assert_eq!(found, ["10.0.0.1:2379 2382", "[fd00::2]:8100 9000"]);
}

#[test]
fn a_line_without_an_ip_address_is_named() {
    for line in ["db-nodes:2379", "10.0.0.2"] {
        let error = parse_addresses(format!("10.0.0.1:2379\n{line}").as_bytes()).unwrap_err();
        assert_eq!(error, "line 2 must be IP:PORT[:PROBE_PORT]");
    }
}
