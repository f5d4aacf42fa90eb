use http::StatusCode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;

/// Connects to a server that has the client port's settings, and accepts every request.
fn connect() -> DuplexStream {
    let (client, server) = tokio::io::duplex(1 << 10);
    let accept = |_| ready(Ok::<_, Infallible>(Response::new(Body::empty())));
    tokio::spawn(async move {
        let service = hyper::service::service_fn(accept);
        let builder = http_settings(None);
        builder
            .serve_connection(TokioIo::new(server), service)
            .await
    });
    client
}

#[tokio::test]
async fn http_2_headers_have_the_documented_limit() {
    let handshake =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connect()));
    let (mut client, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let too_large = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    for (kib, status) in [(16, too_large), (15, StatusCode::OK)] {
        let request = Request::get("http://db/").header("token", "a".repeat(kib << 10));
        let response = client.send_request(request.body(Body::empty()).unwrap());
        assert_eq!(response.await.unwrap().status(), status, "{kib} KiB");
    }
}

#[tokio::test]
async fn http_1_headers_have_the_documented_limits() {
    let long = |kib: usize| format!("token: {}\r\n", "a".repeat(kib << 10));
    let many = |count| "a: b\r\n".repeat(count);
    for (headers, status) in [
        (long(63), 200),
        (long(66), 431),
        (many(100), 200),
        (many(101), 431),
    ] {
        let (mut reader, mut writer) = tokio::io::split(connect());
        let request = format!("GET / HTTP/1.1\r\n{headers}\r\n");
        let mut response = [0; 12];
        // The server may close the connection before it has the whole request.
        let (_, read) = tokio::join!(
            writer.write_all(request.as_bytes()),
            reader.read_exact(&mut response)
        );
        read.unwrap();
        assert_eq!(
            String::from_utf8_lossy(&response),
            format!("HTTP/1.1 {status}")
        );
    }
}
