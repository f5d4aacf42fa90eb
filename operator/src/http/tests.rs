use super::*;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::ServiceExt;

async fn get_path(router: Router, path: &str) -> (StatusCode, String) {
    let request = Request::get(path).body(Body::empty()).expect("a request");
    let response = router.oneshot(request).await.expect("a response");
    let status = response.status();
    let body = response
        .into_body()
        .collect()
        .await
        .expect("a body")
        .to_bytes();
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn readyz_reports_the_reason() {
    let readiness = Arc::new(Readiness::default());
    let metrics = Arc::new(Metrics::new().expect("metrics"));
    readiness.wait("caches", "pods have not been listed yet");
    let response = get_path(router(readiness.clone(), metrics.clone()), "/readyz").await;
    let why = "caches: pods have not been listed yet\n".to_owned();
    assert_eq!(response, (StatusCode::SERVICE_UNAVAILABLE, why));
    readiness.ready("caches");
    assert_eq!(
        get_path(router(readiness, metrics), "/readyz").await.0,
        StatusCode::OK
    );
}
/// Starts a server on loopback and opens `silent` connections that send nothing.
async fn serving(silent: usize) -> (SocketAddr, Vec<TcpStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("valid address");
    let metrics = Arc::new(Metrics::new().expect("metrics"));
    tokio::spawn(accept(listener, router(Arc::default(), metrics)));
    let mut connections = Vec::new();
    for _ in 0..silent {
        connections.push(TcpStream::connect(address).await.expect("connected"));
    }
    (address, connections)
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_closed() {
    let (_, mut silent) = serving(1).await;
    let mut received = Vec::new();
    let closed = timeout(
        probe_port::HEADER_TIMEOUT * 2,
        silent[0].read_to_end(&mut received),
    )
    .await;
    assert!(closed.is_ok(), "the connection is still open");
}

#[tokio::test]
async fn a_probe_evicts_the_oldest_idle_connection() {
    crate::raise_file_limit();
    let (address, mut silent) = serving(HTTP_CONNECTIONS_MAX).await;
    let mut probe = TcpStream::connect(address).await.expect("connected");
    let request = b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n";
    probe.write_all(request).await.expect("sent");
    let mut received = String::new();
    probe
        .read_to_string(&mut received)
        .await
        .expect("a response");
    assert!(received.starts_with("HTTP/1.1 200"), "{received}");
    assert_eq!(silent[0].read(&mut [0]).await.expect("closed"), 0);
    // Had the probe waited for the timeout, the others would be closed too.
    let newest = silent.last().expect("a connection").try_read(&mut [0]);
    assert_eq!(newest.unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test]
async fn wildcard_address_accepts_both_families() {
    let wildcard = SocketAddr::from(([0, 0, 0, 0], 0));
    let listener = bind(wildcard).await.expect("bind a port");
    let port = listener.local_addr().expect("valid address").port();
    for host in ["127.0.0.1", "::1"] {
        TcpStream::connect((host, port)).await.expect(host);
    }
}
