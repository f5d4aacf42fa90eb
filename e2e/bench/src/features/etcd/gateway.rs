//! The JSON gateway.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use standby_e2e::error::Result;
use standby_testkit::http::request;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{CALLS, Site, VALUE_BYTES, expect, key, value};
use crate::etcd::json::Client;

pub(super) async fn run(site: &Site<'_>) -> Result<()> {
    let keys = site.scaled(10_000);
    site.fill("/keys/", keys).await?;
    let (from, end) = (STANDARD.encode("/keys/"), STANDARD.encode("/keys0"));
    let range = json!({"key": from, "range_end": end});
    let listing = async || receive(site, "kv/range", &range, keys).await;
    site.read("range", "10,000 keys", listing).await;
    let watch = json!({"create_request": {"key": from, "range_end": end, "start_revision": 1}});
    let replay = async || receive(site, "watch", &watch, keys).await;
    site.once("watch", "10,000 events", replay).await;

    let key = |at| STANDARD.encode(key("/keys/", at));
    let put = |at| json!({"key": key(at), "value": STANDARD.encode(value(at, VALUE_BYTES))});
    let get = |at| json!({"key": key(at)});
    let txn = |at| {
        let exists = json!({"key": key(at), "target": "VERSION", "result": "GREATER"});
        json!({"compare": [exists], "success": [{"request_put": put(at)}]})
    };
    let rows: [(_, _, &dyn Fn(usize) -> Value, _); 5] = [
        ("get", "kv/range", &get, "kvs"),
        ("put", "kv/put", &put, "header"),
        ("txn", "kv/txn", &txn, "succeeded"),
        ("delete", "kv/deleterange", &get, "deleted"),
        (
            "lease-grant",
            "lease/grant",
            &|_| json!({"TTL": 3_600}),
            "ID",
        ),
    ];
    for (name, path, body, field) in rows {
        site.once(name, "500 calls in turn", async || {
            let mut client = Client::connect(site.address())?;
            let (calls, mut answered) = (site.scaled(CALLS / 2), 0);
            for at in 0..calls {
                let response = client.post(&format!("/v3/{path}"), &body(at).to_string())?;
                let response: Value = serde_json::from_slice(&response)?;
                answered += usize::from(response.get(field).is_some());
            }
            expect(answered, calls)
        })
        .await;
    }
    Ok(())
}

/// Reads a response, which need not end, until it has had `keys` keys.
async fn receive(site: &Site<'_>, path: &str, body: &Value, keys: usize) -> Result<()> {
    let mut stream = TcpStream::connect(site.address()).await?;
    let request = request(&format!("POST /v3/{path}"), "", &body.to_string());
    // HTTP/1.0 has no chunks, which could split a field's name.
    let request = request.replacen("HTTP/1.1", "HTTP/1.0", 1);
    stream.write_all(request.as_bytes()).await?;
    let mut fields = BufReader::new(stream).split(b',');
    let mut received = 0;
    while received < keys
        && let Some(field) = fields.next_segment().await?
    {
        received += usize::from(field.trim_ascii_start().starts_with(b"\"mod_revision\""));
    }
    expect(received, keys)
}
