//! The plugin reaches the API server with the proxies and the list of files that kubectl would use.

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::*;

/// Nothing listens there.
const CLOSED: &str = "http://127.0.0.1:1";

/// Runs a verb with `cluster` in the last of three kubeconfig files, and asserts that it succeeds.
async fn assert_reaches(cluster: Value, variables: &[(&str, &str)]) {
    let workstation = Workstation::new();
    workstation.write("empty", &json!({"current-context": ""}));
    let config = json!({
        "current-context": "dev",
        "contexts": [{"name": "dev", "context": {"cluster": "dev", "user": "ada"}}],
        "clusters": [{"name": "dev", "cluster": cluster}],
        "users": [{"name": "ada", "user": {"token": "valid"}}],
    });
    workstation.write("config", &config);
    let output = Command::new(env!("CARGO_BIN_EXE_kubectl-standby"))
        .args(["status", "shop/db"])
        .current_dir(workstation.0.path())
        .env_clear()
        .env("KUBECONFIG", "missing:empty:config")
        .envs(variables.iter().copied())
        .output();
    let output = timeout(Duration::from_mins(1), output)
        .await
        .expect("it exits");
    let output = output.expect("it starts");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("db-2"),
        "{output:?}"
    );
}

async fn read_counted(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Logs in as in RFC 1929, and reads the request for a name as in RFC 1928.
async fn accept_socks(client: &mut TcpStream) -> std::io::Result<()> {
    client.read_u8().await?;
    read_counted(client).await?;
    client.write_all(&[5, 2]).await?;
    client.read_u8().await?;
    let login = [read_counted(client).await?, read_counted(client).await?];
    assert_eq!(login, [&b"ada"[..], b"p@ss"]);
    client.write_all(&[1, 0]).await?;
    client.read_u32().await?;
    assert_eq!(read_counted(client).await?, b"api.invalid");
    client.read_u16().await?;
    client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await
}

async fn accept_connect(client: &mut TcpStream) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    assert!(head.starts_with(b"CONNECT api.invalid:6443 "));
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await
}

/// Starts a proxy that leads the name `api.invalid` to `api`, and returns its address.
async fn start_proxy(api: &Api, is_socks: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let target = api.url.replace("http://", "");
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = target.clone();
            tokio::spawn(async move {
                if is_socks {
                    accept_socks(&mut client).await?;
                } else {
                    accept_connect(&mut client).await?;
                }
                let mut server = TcpStream::connect(target).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    address
}

#[tokio::test]
async fn a_server_on_loopback_is_reached_without_the_proxy() {
    let api = Api::start("valid", "db-2").await;
    let variables = [
        ("HTTPS_PROXY", CLOSED),
        ("HTTP_PROXY", CLOSED),
        ("NO_PROXY", "a,,b"),
    ];
    assert_reaches(json!({"server": api.url}), &variables).await;
}

#[tokio::test]
async fn the_kubeconfigs_proxy_applies_whatever_no_proxy_says() {
    let api = Api::start("valid", "db-2").await;
    let proxy = format!("http://{}", start_proxy(&api, false).await);
    let cluster = json!({"server": "http://api.invalid:6443", "proxy-url": proxy});
    assert_reaches(cluster, &[("NO_PROXY", "127.0.0.1,api.invalid")]).await;
}

#[tokio::test]
async fn a_socks_proxy_gets_its_login_and_resolves_the_name() {
    let api = Api::start("valid", "db-2").await;
    let proxy = format!("socks5://ada:p%40ss@{}", start_proxy(&api, true).await);
    let cluster = json!({"server": "http://api.invalid:6443"});
    assert_reaches(cluster, &[("HTTP_PROXY", &proxy)]).await;
}
