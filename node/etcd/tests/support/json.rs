//! A client of the JSON gateway, with one HTTP/1.1 connection for each request.

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tonic::body::Body;

/// Sends a request whose URI is a path to the server at `url`.
pub async fn send(url: &str, mut request: Request<Body>) -> Response<Incoming> {
    let stream = TcpStream::connect(url.trim_start_matches("http://")).await;
    let stream = stream.expect("connect to the server");
    stream.set_nodelay(true).expect("set a socket option");
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut requests, connection) = handshake.expect("start a connection");
    tokio::spawn(connection);
    let host = header::HeaderValue::from_static("localhost");
    request.headers_mut().insert(header::HOST, host);
    let response = requests.send_request(request).await;
    response.expect("the server responds")
}

/// A POST without a content type.
pub fn request(path: &str, body: impl Into<Bytes>) -> Request<Body> {
    let body = Body::new(Full::new(body.into()));
    Request::post(path).body(body).expect("a valid path")
}

/// The HTTP status and the body of a response that has one JSON value.
pub async fn read(response: Response<Incoming>) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.expect("read the body");
    let body = body.to_bytes();
    let value = serde_json::from_slice(&body);
    (
        status,
        value.unwrap_or_else(|_| panic!("{status}: {body:?}")),
    )
}

/// Makes a call that has one response.
pub async fn post(url: &str, path: &str, body: impl Into<Bytes>) -> (u16, Value) {
    read(send(url, request(path, body)).await).await
}

/// The next line of a stream; `None` at its end.
pub async fn next_line(body: &mut Incoming) -> Option<Value> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        let frame = body.frame().await?.ok()?;
        line.extend_from_slice(frame.data_ref()?);
    }
    Some(serde_json::from_slice(&line).expect("a chunk has one line of JSON"))
}
