use axum::routing::get;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

/// Sends `request` to a port whose response is larger than any buffer, and returns the status line.
async fn status_line(request: &[u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new().route("/", get(|| async { "a".repeat(1 << 20) }));
    let deadline = Instant::now() + Duration::from_mins(1);
    tokio::spawn(serve(listener, 1, move |stream, slot| {
        answer(stream, slot, router.clone(), deadline)
    }));
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(request).await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    response.lines().next().unwrap().to_owned()
}

#[tokio::test]
async fn the_size_of_a_request_is_bounded_but_not_that_of_its_response() {
    let mut request = b"GET / HTTP/1.1\r\nhost: a".to_vec();
    let complete = [&request, &b"\r\n\r\n"[..]].concat();
    assert_eq!(status_line(&complete).await, "HTTP/1.1 200 OK");
    request.resize(HEADER_BYTES_MAX, b'a');
    assert!(status_line(&request).await.starts_with("HTTP/1.1 431"));
}
