//! The HTTP layer below the library, which every request passes. The library's few quick retries
//! report an absent store soon, but do not outlast throttling, and omit the bodies of listings.

use std::net::Ipv4Addr;
use std::time::Duration;

use http::StatusCode;
use http::header::RETRY_AFTER;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::time::Instant;

use super::limits::{
    CONNECT_TIMEOUT_MS, THROTTLED_MAX_MS, THROTTLED_PAUSE_MAX_MS, THROTTLED_PAUSE_MIN_MS,
};
use super::listing;
use crate::limits::REQUEST_TIMEOUT_MS;

/// Builds the HTTP clients for a store and for its credentials.
#[derive(Debug)]
pub(super) struct Connector {
    pub tls: rustls::ClientConfig,
    /// The host of the endpoint.
    pub host: Option<String>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(self.tls.clone())
            .https_only(allows_http.as_deref() != Some("true"))
            .http1_only()
            .user_agent(concat!("standby/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(Duration::from_millis(CONNECT_TIMEOUT_MS))
            .timeout(Duration::from_millis(REQUEST_TIMEOUT_MS));
        // `BUCKET.localhost` is loopback (RFC 6761), but the C library would ask a DNS server.
        if let Some(host) = self
            .host
            .as_ref()
            .filter(|host| host.ends_with(".localhost"))
        {
            builder = builder.resolve(host, (Ipv4Addr::LOCALHOST, 0).into());
        }
        let failed = |error: reqwest::Error| object_store::Error::Generic {
            store: "HTTP client",
            source: error.into(),
        };
        Ok(HttpClient::new(Transport(builder.build().map_err(failed)?)))
    }
}

#[derive(Debug)]
struct Transport<S>(S);

#[async_trait::async_trait]
impl<S: HttpService> HttpService for Transport<S> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let deadline = Instant::now() + Duration::from_millis(THROTTLED_MAX_MS);
        let mut pause_ms = THROTTLED_PAUSE_MIN_MS;
        loop {
            let response = self.attempt(&request).await?;
            let status = response.status();
            let left = deadline - Instant::now();
            if !matches!(status.as_u16(), 429 | 503) || left.is_zero() {
                return Ok(response);
            }
            if pause_ms == THROTTLED_PAUSE_MIN_MS {
                tracing::info!(%status, method = %request.method(), "the store is busy; retrying");
            }
            let pause = Duration::from_millis(rand::random_range(pause_ms / 2..=pause_ms));
            let pause = pause.max(retry_after(&response).unwrap_or_default());
            drop(response);
            tokio::time::sleep(pause.min(left)).await;
            pause_ms = THROTTLED_PAUSE_MAX_MS.min(2 * pause_ms);
        }
    }
}

impl<S: HttpService> Transport<S> {
    async fn attempt(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let has = |parameter| query.split('&').any(|pair| pair == parameter);
        let is_listing = has("list-type=2") || has("comp=list");
        let response = match self.0.call(request.clone()).await {
            Err(error) if error.kind() == HttpErrorKind::Interrupted => Err(retryable(error)),
            response => response,
        }?;
        if !response.status().is_success() || !(is_listing || has("comp=batch")) {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let mut body = body.bytes().await.map_err(retryable)?;
        if is_listing {
            body = listing::without_strays(&body).map_err(retryable)?.into();
        } else if let Some(status) = failure_in_batch(&body) {
            head.status = status;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Makes the library repeat the request, whatever its method. All of the archive's are idempotent.
fn retryable(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error)
}

/// A date in the header is ignored, because it would depend on the clocks.
fn retry_after(response: &HttpResponse) -> Option<Duration> {
    let seconds = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    seconds.parse().ok().map(Duration::from_secs)
}

/// The library sends each deletion to Azure as a batch, which is accepted even if its part fails.
fn failure_in_batch(body: &[u8]) -> Option<StatusCode> {
    body.split(|byte| *byte == b'\n')
        .filter_map(|line| StatusCode::from_bytes(line.strip_prefix(b"HTTP/1.1 ")?.get(..3)?).ok())
        .find(|status| !status.is_success() && *status != StatusCode::NOT_FOUND)
}

#[cfg(test)]
mod tests;
