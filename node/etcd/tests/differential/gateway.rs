//! Sends the same bytes to both JSON gateways, and compares the HTTP status and the body.

use serde_json::Value;

use super::empty_etcd;
use crate::support::{LocalServer, json};

/// One request on each line: the method, the path and the body. They run in order on one store.
const REQUESTS: &str = include_str!("../../differential/gateway.txt");

/// Removes what differs between any two clusters, and the fields that only Standby adds to errors.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, value| match name.as_str() {
                "cluster_id" | "member_id" | "raft_term" | "error" => !value.is_string(),
                "grpc_code" | "http_code" | "http_status" => false,
                _ => true,
            });
            fields.values_mut().for_each(normalize);
        }
        Value::Array(values) => values.iter_mut().for_each(normalize),
        // Go's protobuf module varies this space between builds.
        Value::String(text) => *text = text.replace('\u{a0}', " "),
        _ => {}
    }
}

async fn respond(url: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    let mut request = json::request(path, body.to_owned());
    *request.method_mut() = method.parse().expect("a method");
    let response = json::send(url, request).await;
    let (status, mut value) = if path.ends_with("/watch") {
        let status = response.status().as_u16();
        let line = json::next_line(&mut response.into_body()).await;
        (status, line.expect("a first line"))
    } else {
        json::read(response).await
    };
    normalize(&mut value);
    (status, value)
}

fn generated_requests() -> Vec<String> {
    let put = |bytes: usize| {
        let value = "AAAA".repeat(bytes / 3);
        format!(r#"POST /v3/kv/put {{"key":"YQ==","value":"{value}"}}"#)
    };
    let nested = |depth| {
        let open = "[".repeat(depth);
        let close = "]".repeat(depth);
        format!(r#"POST /v3/kv/range {{"key":"eg==","x":{open}{close}}}"#)
    };
    let control = "POST /v3/kv/range {\"key\":\"a\tb\"}".to_owned();
    let lines = "POST /v3/kv/range \n {\n\"é\":1, \"key\": 5}".to_owned();
    let sizes = [1_500_000, 1_600_000, 2_400_000].map(put);
    let depths = [5_000, 1_000_000].map(nested);
    [&[control, lines][..], &sizes, &depths].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raw_json_requests_match_etcd() {
    let ours = LocalServer::start().await;
    let real = empty_etcd().await;
    let generated = generated_requests();
    let mut differences = Vec::new();
    for line in REQUESTS.lines().chain(generated.iter().map(String::as_str)) {
        let mut words = line.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let expected = respond(&real.urls[0], method, path, body).await;
        let found = respond(&ours.url, method, path, body).await;
        if found != expected {
            let [expected, found] = [expected, found].map(|(code, body)| format!("{code} {body}"));
            differences.push(format!(
                "{line:.200}\n  etcd: {expected:.400}\n  ours: {found:.400}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
