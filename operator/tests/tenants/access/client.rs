//! A client of the JSON gateway and the HTTP endpoints, with a connection for each request.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use rustls::ClientConfig;
use serde_json::{Value, json};
use standby_operator_nodes::tls::OperatorTls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::model::PREFIXES;

pub const PORT: u16 = 2379;
const TIMEOUT: Duration = Duration::from_secs(20);

/// What a certificate can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Each of [`PREFIXES`].
    pub prefixes: [bool; 2],
    pub metrics: bool,
}

impl Access {
    pub fn is_refused(self) -> bool {
        !self.metrics && !self.prefixes.contains(&true)
    }
}

#[derive(PartialEq)]
pub struct Client(OperatorTls);

/// An open watch.
pub struct Watch(TlsStream<TcpStream>);

impl Client {
    pub fn new(secret: Value) -> Option<Self> {
        let secret: Secret = serde_json::from_value(secret).ok()?;
        OperatorTls::from_secret(&secret).map(Self)
    }

    /// `None` if the node does not answer, or is not ready to.
    pub async fn access(&self, node: Ipv4Addr) -> Option<Access> {
        let mut prefixes = [false; 2];
        for (may_read, prefix) in prefixes.iter_mut().zip(PREFIXES) {
            let read = json!({"key": STANDARD.encode(prefix), "serializable": true});
            *may_read = self.call(node, "POST /v3/kv/range", &read).await?;
        }
        let metrics = self.call(node, "HEAD /metrics", &Value::Null).await?;
        Some(Access { prefixes, metrics })
    }

    pub async fn put(&self, node: Ipv4Addr, key: &str) -> Option<bool> {
        let put = json!({"key": STANDARD.encode(key)});
        self.call(node, "POST /v3/kv/put", &put).await
    }

    pub async fn watch(&self, node: Ipv4Addr, key: &str) -> Watch {
        let create = json!({"create_request": {"key": STANDARD.encode(key)}});
        let mut stream = self.send(node, "POST /v3/watch", &create).await.unwrap();
        assert_eq!(read_until(&mut stream, "\"created\"").await, Some(true));
        Watch(stream)
    }

    /// Whether the request is permitted.
    async fn call(&self, node: Ipv4Addr, line: &str, body: &Value) -> Option<bool> {
        let mut stream = self.send(node, line, body).await?;
        let mut status = [0; 12];
        timeout(TIMEOUT, stream.read_exact(&mut status))
            .await
            .ok()?
            .ok()?;
        match &status[9..] {
            b"200" => Some(true),
            b"400" | b"403" => Some(false),
            _ => None,
        }
    }

    async fn send(&self, node: Ipv4Addr, line: &str, body: &Value) -> Option<TlsStream<TcpStream>> {
        let mut config = ClientConfig::clone(&self.0.config().unwrap());
        config.alpn_protocols.clear();
        let body = body.to_string();
        let request = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let send = async {
            let socket = TcpStream::connect((node, PORT)).await?;
            socket.set_nodelay(true)?;
            let connector = TlsConnector::from(Arc::new(config));
            let mut stream = connector
                .connect("localhost".try_into().unwrap(), socket)
                .await?;
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await.map(|()| stream)
        };
        timeout(TIMEOUT, send).await.ok()?.ok()
    }
}

impl Watch {
    /// Whether it delivers an event, instead of ending.
    pub async fn delivers(mut self) -> bool {
        let found = read_until(&mut self.0, "\"events\"").await;
        found.expect("the watch delivers or ends")
    }

    /// Whether it ends without an event.
    pub async fn ends(mut self) -> bool {
        read_until(&mut self.0, "\"events\"").await == Some(false)
    }
}

/// Whether `wanted` arrives before the response ends, or `None` if neither happens in time.
async fn read_until(stream: &mut TlsStream<TcpStream>, wanted: &str) -> Option<bool> {
    let read = async {
        let mut text = Vec::new();
        while let Ok(byte) = stream.read_u8().await {
            text.push(byte);
            if text.ends_with(wanted.as_bytes()) {
                return true;
            }
            if text.ends_with(b"\r\n0\r\n\r\n") {
                break;
            }
        }
        false
    };
    timeout(TIMEOUT, read).await.ok()
}
