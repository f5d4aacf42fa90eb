//! HTTP/1.1 requests with one connection each. Responses are returned whole, as text.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for a response to end.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Formats a request after which the server closes the connection. `method_and_path` is, for example,
/// `GET /readyz`. Each line of `headers` ends with CRLF.
#[must_use]
pub fn request(method_and_path: &str, headers: &str, body: &str) -> String {
    format!(
        "{method_and_path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Sends a [`request`], and reads the response.
pub async fn send(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> Result<String> {
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    let read = timeout(TIMEOUT, stream.read_to_string(&mut response)).await;
    read.context("the response does not end")??;
    Ok(response)
}

/// The sum of the series at `address` whose lines start with `prefix`. There must be at least one.
pub async fn metric(address: &str, prefix: &str) -> Result<u64> {
    let metrics = get(address, "/metrics").await?;
    let lines = metrics.lines().filter(|line| line.starts_with(prefix));
    let values = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok());
    values
        .reduce(u64::saturating_add)
        .with_context(|| format!("{prefix} is missing"))
}

/// Requests `path` without TLS.
pub async fn get(address: &str, path: &str) -> Result<String> {
    let stream = TcpStream::connect(address).await?;
    send(stream, &request(&format!("GET {path}"), "", "")).await
}
