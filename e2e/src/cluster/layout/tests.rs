use super::{HOSTS, Layout};

#[test]
fn two_clusters_share_no_address() {
    let first = Layout::new(0);
    let second = Layout::new(99);
    assert_eq!(first.whole_subnet(), "10.100.0.0/16");
    assert_eq!(second.whole_subnet(), "10.199.0.0/16");
    assert_eq!(first.pod_subnet(HOSTS[2]), "10.100.3.0/24");
    assert_eq!(first.host_address(HOSTS[0]), "10.100.0.11");
}

#[test]
fn simulated_pod_addresses_cover_exactly_their_cidr() {
    let layout = Layout::new(98);
    let address = |number| {
        layout
            .simulated_address(number)
            .map(|address| address.to_string())
    };
    assert_eq!(address(0).as_deref(), Some("10.198.16.0"));
    assert_eq!(address(4_095).as_deref(), Some("10.198.31.255"));
    assert_eq!(address(4_096), None);
}

#[test]
fn a_socket_path_of_a_host_is_short_enough() {
    let socket = Layout::new(99)
        .host_directory(HOSTS[0])
        .join("containerd.sock.ttrpc");
    assert!(socket.to_string_lossy().len() < 107);
}

#[test]
fn a_host_is_found_by_its_node_name() {
    let layout = Layout::new(7);
    assert_eq!(layout.host_of_node("k7-b"), Some(HOSTS[1]));
    assert_eq!(layout.host_of_node("k8-b"), None);
}
