//! The JSON gateway, where it differs from etcd's or a comparison cannot reach.

use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::json;
use standby_etcd::server::ServerOptions;
use tokio::io::AsyncBufReadExt as _;

use super::*;
use crate::support::json::{next_line, post, read, request, send};

const PUT: &str = r#"{"key":"YQ==","value":"Yg=="}"#;
const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

/// Reads one chunk of a response on a raw connection.
async fn chunk(stream: &mut tokio::io::BufReader<TcpStream>) -> String {
    let mut size = String::new();
    stream.read_line(&mut size).await.unwrap();
    let mut chunk = vec![0; usize::from_str_radix(size.trim(), 16).unwrap() + 2];
    stream.read_exact(&mut chunk).await.unwrap();
    String::from_utf8(chunk[..chunk.len() - 2].to_vec()).unwrap()
}

#[tokio::test]
async fn watch_sends_each_line_as_one_chunk_and_ends_with_an_error_that_apisix_reads() {
    let server = LocalServer::start().await;
    let mut stream = tokio::io::BufReader::new(tcp(&server.url).await);
    let length = WATCH.len();
    let head = format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all((head + WATCH).as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
    }
    assert!(head.contains("transfer-encoding: chunked"), "{head}");
    assert!(chunk(&mut stream).await.ends_with("\"created\":true}}\n"));

    let value = "YWJj".repeat(100_000);
    let large = format!(r#"{{"key":"YQ==","value":"{value}"}}"#);
    assert_eq!(post(&server.url, "/v3/kv/put", large).await.0, 200);
    let line: serde_json::Value = serde_json::from_str(&chunk(&mut stream).await).unwrap();
    let kv = json!({
        "key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": value,
    });
    assert_eq!(line["result"]["events"], json!([{ "kv": kv }]));

    server.server.close_all().await;
    let line: serde_json::Value = serde_json::from_str(&chunk(&mut stream).await).unwrap();
    let error = json!({
        "code": 14, "message": "etcdserver: server stopped",
        "grpc_code": 14, "http_code": 503, "http_status": "Service Unavailable",
    });
    assert_eq!(line, json!({ "error": error }));
    assert_eq!(chunk(&mut stream).await, "");
}

#[tokio::test]
async fn keep_alive_answers_each_object_and_reports_a_malformed_one() {
    let server = LocalServer::start().await;
    post(&server.url, "/v3/lease/grant", r#"{"ID":7,"TTL":60}"#).await;
    let body = "{\"ID\":7}\n{\"ID\":\"8\"} {\"ID\":x}";
    let response = send(&server.url, request("/v3/lease/keepalive", body)).await;
    let mut lines = response.into_body();
    assert_eq!(next_line(&mut lines).await.unwrap()["result"]["TTL"], "60");
    let gone = next_line(&mut lines).await.unwrap();
    assert_eq!(gone["result"]["ID"], "8");
    assert_eq!(gone["result"].get("TTL"), None);
    assert_eq!(next_line(&mut lines).await.unwrap()["error"]["code"], 3);
    assert_eq!(next_line(&mut lines).await, None);

    let (status, body) = post(&server.url, "/v3/watch", "value=").await;
    let text = "invalid character 'v' looking for beginning of value";
    assert_eq!((status, &body["error"]["message"]), (400, &json!(text)));
}

#[tokio::test]
async fn follower_refuses_with_503_and_closes_the_connection() {
    let server = LocalServer::start().await;
    server.replication.set_role(Role::Follower, true);
    let response = send(&server.url, request("/v3/kv/put", PUT)).await;
    assert_eq!(response.headers()["connection"], "close");
    let text = "etcdserver: rpc not supported for learner";
    let error = json!({ "error": text, "code": 14, "message": text });
    assert_eq!(read(response).await, (503, error));
    let (status, body) = post(&server.url, "/v3/lease/keepalive", r#"{"ID":1}"#).await;
    assert_eq!((status, &body["error"]["code"]), (503, &json!(14)));
    let local = r#"{"key":"YQ==","serializable":true}"#;
    assert_eq!(post(&server.url, "/v3/kv/range", local).await.0, 200);
}

#[tokio::test]
async fn calls_carry_metadata_and_are_counted() {
    let server = LocalServer::start().await;
    server.replication.set_role(Role::Follower, false);
    let mut watch = request("/v3/watch", WATCH);
    let headers = watch.headers_mut();
    headers.insert("grpc-metadata-hasleader", "true".parse().unwrap());
    let (_, body) = read(send(&server.url, watch).await).await;
    assert_eq!(body["error"]["message"], "etcdserver: no leader");
    let metrics = get(tcp(&server.url).await, "/metrics").await;
    let series = r#"handled_total{grpc_code="Unavailable",grpc_method="Watch""#;
    assert!(metrics.contains(series), "{metrics}");
}

#[tokio::test]
async fn calls_are_forwarded_after_a_switchover() {
    let old = LocalServer::start().await;
    let new = LocalServer::start().await;
    old.replication.set_role(Role::Follower, true);
    let proxy = old.server.proxy();
    proxy.forward_to(tcp(&new.url).await).await.unwrap();
    assert_eq!(post(&old.url, "/v3/kv/put", PUT).await.0, 200);
    let (_, range) = post(&new.url, "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    assert_eq!(range["kvs"][0]["value"], "Yg==");
    let (_, renewed) = post(&old.url, "/v3/lease/keepalive", r#"{"ID":1}"#).await;
    assert_eq!(renewed["result"]["ID"], "1");
}

#[tokio::test]
async fn body_far_above_the_limit_is_refused_before_it_is_parsed() {
    let server = LocalServer::start().await;
    let filler = std::iter::repeat_n(bytes::Bytes::from(vec![b'A'; 1 << 20]), 24);
    // The string is never closed, so reading all of it would give a syntax error.
    let parts = std::iter::once(r#"{"value":""#.into()).chain(filler);
    let frames = tokio_stream::iter(parts.map(|part| Ok::<_, tonic::Status>(Frame::data(part))));
    let put = request("/v3/kv/put", "").map(|_| tonic::body::Body::new(StreamBody::new(frames)));
    let (status, body) = read(send(&server.url, put).await).await;
    assert_eq!((status, &body["code"]), (429, &json!(8)));
    let text = body["message"].as_str().unwrap();
    assert!(text.starts_with("standby: the JSON request is larger than max"));
    assert!(text.contains(&format!(" vs. {})", 4 << 20)), "{text}");
}

#[tokio::test]
async fn the_stream_limit_applies_to_each_connection() {
    let server = LocalServer::start_with(ServerOptions {
        max_concurrent_streams: Some(1),
        ..ServerOptions::default()
    });
    let server = server.await;
    let _watch = send(&server.url, request("/v3/watch", WATCH)).await;
    let (status, body) = post(&server.url, "/v3/kv/put", PUT).await;
    assert_eq!((status, &body["header"]["revision"]), (200, &json!("2")));
}

#[tokio::test]
async fn gateway_can_be_turned_off() {
    let server = LocalServer::start_with(ServerOptions {
        without_gateway: true,
        ..ServerOptions::default()
    });
    let server = server.await;
    let response = send(&server.url, request("/v3/kv/put", PUT)).await;
    assert_eq!(response.status(), 404);
}
