use super::*;

#[test]
fn urls_with_one_address_share_a_socket() {
    let text =
        "http://localhost:2379, https://127.0.0.1:2379,https://[::1]:1,unix:///run/a,unixs:b";
    let sockets = text.parse::<Urls>().unwrap().sockets;
    let describe = |socket: &Socket| (socket.address.to_string(), socket.tls, socket.plaintext);
    let expected = [
        ("127.0.0.1:2379", true, true),
        ("[::1]:1", true, false),
        ("/run/a", false, true),
        ("b", true, false),
    ];
    assert_eq!(
        sockets.iter().map(describe).collect::<Vec<_>>(),
        expected.map(|(address, tls, plaintext)| (address.to_owned(), tls, plaintext))
    );
}

#[test]
fn invalid_url_is_named() {
    for url in [
        "",
        "127.0.0.1:2379",
        "http://127.0.0.1",
        "http://db.example:2379",
        "http://127.0.0.1:2379/v3",
        "ftp://127.0.0.1:21",
        "unix://",
    ] {
        let error = format!("http://127.0.0.1:1,{url}").parse::<Urls>();
        assert!(error.unwrap_err().starts_with(&format!("{url:?}")), "{url}");
    }
}

#[test]
fn advertised_urls_may_name_any_host() {
    let urls = advertised("https://db.example:2379, unix:///run/a");
    assert_eq!(urls.unwrap(), "https://db.example:2379,unix:///run/a");
    assert!(advertised("db.example:2379").is_err());
}
