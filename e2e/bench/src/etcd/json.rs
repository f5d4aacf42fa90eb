//! Puts through the JSON gateway, for which etcd's load generator has no workload. Each client is a
//! thread with a blocking socket, so that the generator is cheap even in a debug build.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::Report;
use crate::percentile;
use standby_e2e::error::{Error, Result};
use standby_e2e::limits::COMMAND_TIMEOUT;

/// The workload's name. Its keys and values are those of `put-100`.
pub(super) const NAME: &str = "put-100-json";
const CLIENTS: usize = 100;
const PUTS: u32 = 60_000;
const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 256;

/// Runs the workload against the leader among the comma-separated `endpoints`.
pub(super) async fn once(endpoints: &str) -> Result<Report> {
    let endpoints = endpoints.replace("http://", "");
    let run = move || put_all(leader(&endpoints)?);
    let report = tokio::task::spawn_blocking(run).await;
    let report = report.unwrap_or_else(|error| Err(io::Error::other(error)));
    report.map_err(|error| Error::Unexpected(format!("{NAME} failed: {error}")))
}

fn leader(addresses: &str) -> io::Result<&str> {
    for address in addresses.split(',') {
        let status = Client::connect(address)?.post("/v3/maintenance/status", "{}")?;
        let status: Value = serde_json::from_slice(&status)?;
        if status["leader"] == status["header"]["member_id"] {
            return Ok(address);
        }
    }
    Err(io::Error::other(format!(
        "none of {addresses} is the leader"
    )))
}

fn put_all(address: &str) -> io::Result<Report> {
    let clients = (0..CLIENTS).map(|_| Client::connect(address));
    let clients = clients.collect::<io::Result<Vec<_>>>()?;
    let sent = &AtomicU32::new(0);
    let started = Instant::now();
    let times_ms = std::thread::scope(|scope| {
        let threads: Vec<_> = (clients.into_iter())
            .map(|client| scope.spawn(move || client.put_until_done(sent)))
            .collect();
        let joined = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        let joined = joined
            .map(|result| result.unwrap_or_else(|_| Err(io::Error::other("a client panicked"))));
        joined.collect::<io::Result<Vec<_>>>()
    });
    let seconds = started.elapsed().as_secs_f64();
    let times_ms = times_ms?.concat();
    Ok(Report {
        per_second: f64::from(PUTS) / seconds,
        p50_ms: percentile(&times_ms, 50).unwrap_or_default(),
        p99_ms: percentile(&times_ms, 99).unwrap_or_default(),
    })
}

/// One HTTP/1.1 connection that is kept alive.
pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub fn connect(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(COMMAND_TIMEOUT))?;
        stream.set_write_timeout(Some(COMMAND_TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Returns the time of each put in milliseconds.
    fn put_until_done(mut self, sent: &AtomicU32) -> io::Result<Vec<f64>> {
        let value = STANDARD.encode([b'v'; VALUE_BYTES]);
        let mut times_ms = Vec::new();
        while sent.fetch_add(1, Ordering::Relaxed) < PUTS {
            let key = STANDARD.encode(rand::random_range(0..KEYS).to_le_bytes());
            let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
            let started = Instant::now();
            self.post("/v3/kv/put", &body)?;
            times_ms.push(started.elapsed().as_secs_f64() * 1000.0);
        }
        Ok(times_ms)
    }

    /// Returns the body of a successful response.
    pub fn post(&mut self, path: &str, body: &str) -> io::Result<Vec<u8>> {
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        let mut head = String::new();
        let mut length = None;
        loop {
            let start = head.len();
            if self.0.read_line(&mut head)? <= "\r\n".len() {
                break;
            }
            let (name, value) = head[start..].split_at_checked(15).unwrap_or_default();
            if matches!(name, "Content-Length:" | "content-length:") {
                length = value.trim().parse().ok();
            }
        }
        let mut body = vec![0; length.unwrap_or(0)];
        self.0.read_exact(&mut body)?;
        if length.is_none() || !head.starts_with("HTTP/1.1 200") {
            let body = String::from_utf8_lossy(&body);
            return Err(io::Error::other(format!("{path} returned {head}{body}")));
        }
        Ok(body)
    }
}
