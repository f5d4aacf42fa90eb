use super::*;

fn chosen(server: &str, variables: &[(&str, &str)]) -> Option<String> {
    let variable = |name: &str| {
        let found = variables.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    from_environment(&server.parse().unwrap(), variable).map(|proxy| proxy.to_string())
}

#[test]
fn the_servers_scheme_selects_the_variable() {
    let variables = [
        ("HTTPS_PROXY", ""),
        ("https_proxy", "secure:1"),
        ("HTTP_PROXY", "socks5://plain:2"),
    ];
    assert_eq!(
        chosen("https://api", &variables).unwrap(),
        "http://secure:1/"
    );
    assert_eq!(
        chosen("http://api", &variables).unwrap(),
        "socks5://plain:2/"
    );
    assert_eq!(chosen("http://api", &variables[..2]), None);
}

#[test]
fn no_proxy_is_compared_with_the_server() {
    for (server, no_proxy, is_direct) in [
        ("127.0.0.1:6443", "", true),
        ("localhost", "", true),
        ("[::1]", "", true),
        ("api.corp", "proxy", false),
        ("api.corp", "*", true),
        ("API.corp", " other, ,Corp,", true),
        ("api.corp", ".corp", true),
        ("api.corp", "*.corp", true),
        ("api.corp", ".api.corp", false),
        ("api.corp", "pi.corp", false),
        ("api.corp", "api.corp:443", true),
        ("api.corp:6443", "api.corp:443", false),
        ("10.1.2.3", "10.0.0.0/8", true),
        ("10.1.2.3", "192.168.0.0/16,.3", false),
        ("10.1.2.3:6443", "10.1.2.3:6443", true),
        ("[fd00::1]", "fd00:0::1", true),
        ("[fd00::1]:6443", "[fd00::1]:6443", true),
    ] {
        let variables = [("HTTPS_PROXY", "http://proxy"), ("no_proxy", no_proxy)];
        let proxy = chosen(&format!("https://{server}"), &variables);
        assert_eq!(proxy.is_none(), is_direct, "{server} with {no_proxy:?}");
    }
}
