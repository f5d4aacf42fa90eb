//! Detects the keys of etcd's v2 API. They are in a separate store, which no snapshot or watch includes.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::connection::dial;
use crate::limits::{CALL_TIMEOUT, V2_RESPONSE_BYTES};
use crate::options::{Credentials, Endpoint, SourceOptions};
use crate::source::Source;

/// Says that `source` serves v2 keys, or may. etcd 3.6 has removed that API.
pub(crate) async fn finding(options: &SourceOptions, source: &Source) -> Option<String> {
    if !["3.4.", "3.5."].contains(&source.version.get(..4)?) {
        return None;
    }
    let mut endpoints = options.endpoints().ok()?.into_iter();
    let endpoint = endpoints.find(|endpoint| endpoint.to_string() == source.url)?;
    let listing = list(&endpoint, options.credentials().ok()?);
    let response = timeout(CALL_TIMEOUT, listing).await;
    let has = judge(&response.ok().and_then(Result::ok).unwrap_or_default())?;
    Some(format!(
        "the source {has} keys of the v2 API, which are not copied; list them with \
         `ETCDCTL_API=2 etcdctl ls --recursive`, and keep etcd for their clients"
    ))
}

/// The start of the response to a listing of the root. Without TLS, etcd takes HTTP/2 for gRPC.
async fn list(endpoint: &Endpoint, mut credentials: Credentials) -> io::Result<String> {
    Arc::make_mut(&mut credentials.tls).alpn_protocols.clear();
    let mut stream = dial(endpoint, &credentials).await?;
    let (host, port) = (endpoint.uri.host().unwrap_or_default(), endpoint.port);
    let request = format!("GET /v2/keys/ HTTP/1.0\r\nHost: {host}:{port}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    let mut start = stream.take(V2_RESPONSE_BYTES);
    start.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// Completes "the source … keys", unless `response` shows that there are none.
fn judge(response: &str) -> Option<&'static str> {
    match response.split(' ').nth(1) {
        Some("200") => response.contains(r#""nodes":[{"#).then_some("has"),
        // The API is turned off.
        Some("404") => None,
        _ => Some("may have"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_listing_or_a_missing_api_shows_that_there_are_no_keys() {
        let listed = |root: &str| format!("HTTP/1.0 200 OK\r\n\r\n{{\"node\":{root}}}");
        let with_key = listed(r#"{"dir":true,"nodes":[{"key":"/a"}]}"#);
        assert_eq!(judge(&with_key), Some("has"));
        assert_eq!(judge(&listed(r#"{"dir":true}"#)), None);
        assert_eq!(judge("HTTP/1.0 404 Not Found\r\n\r\n"), None);
        assert_eq!(judge("HTTP/1.0 401 Unauthorized\r\n\r\n"), Some("may have"));
        assert_eq!(judge(""), Some("may have"));
    }
}
