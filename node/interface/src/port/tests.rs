use super::*;

fn address(text: &str) -> ListenAddress {
    text.parse().expect("a valid address")
}

#[test]
fn addresses_parse_as_users_type_them() {
    assert_eq!(address("localhost:8100"), address("127.0.0.1:8100"));
    assert_eq!(address("[::1]:1").to_string(), "[::1]:1");
    assert_eq!(
        address("./zeo.sock"),
        ListenAddress::Unix("./zeo.sock".into())
    );
    for invalid in ["here", "8100", "localhost:x", "http://127.0.0.1:2379"] {
        assert!(invalid.parse::<ListenAddress>().is_err(), "{invalid}");
    }
}

#[tokio::test]
async fn tcp_port_refuses_connections_unless_it_listens() {
    let port = Port::reserve(&address("127.0.0.1:0")).expect("a free port");
    let connect = || std::net::TcpStream::connect(port.address().to_string());
    for _ in 0..2 {
        let refused = connect().expect_err("nothing listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let _listener = port.listen().expect("the port is reserved");
        connect().expect("the port listens");
        let taken = Port::reserve(port.address()).expect_err("the port is in use");
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
    }
}

#[tokio::test]
async fn unix_port_replaces_only_a_stale_socket() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("socket");
    let address = ListenAddress::Unix(path.clone());
    drop(UnixListener::bind(&path).expect("bind a socket"));
    let port = Port::reserve(&address).expect("the socket is stale");
    let listener = port.listen().expect("the path is free");
    assert!(Port::reserve(&address).is_err(), "the socket is in use");
    drop((listener, port));
    assert!(!path.exists());

    std::fs::write(&path, "data").expect("write a file");
    assert!(Port::reserve(&address).is_err());
    assert!(path.exists());
}

#[tokio::test]
async fn wildcard_of_either_family_accepts_both() {
    for wildcard in ["0.0.0.0", "[::]"] {
        let port = Port::reserve(&address(&format!("{wildcard}:0"))).expect("a free port");
        let _listener = port.listen().expect("the port is reserved");
        let bound = port.address().to_string();
        let number = bound.strip_prefix(wildcard).expect("the address is kept");
        for host in ["127.0.0.1", "[::1]"] {
            std::net::TcpStream::connect(format!("{host}{number}")).expect(host);
        }
    }
}
