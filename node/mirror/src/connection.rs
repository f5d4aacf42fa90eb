//! One HTTP/2 connection to the source. It never reconnects, so a call that follows a linearizable
//! read reaches a member that has applied everything before that read.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use standby_archive::{Error, Result};
use standby_control::mirror::{
    SOURCE_ACCESS_DENIED, SOURCE_COMPACTED, SOURCE_UNREACHABLE, SOURCE_UNSUPPORTED,
};
use standby_core::texts::etcd::{
    AUTH_FAILED, COMPACTED, PERMISSION_DENIED, USER_EMPTY, USER_NOT_FOUND,
};
use standby_interface::Stream;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::{Code, Response, Status};
use tower::BoxError;

use crate::limits::{ALERT_TIMEOUT, CALL_TIMEOUT, PING_INTERVAL, SCAN_TIMEOUT};
use crate::options::{Credentials, Endpoint};

/// The transport of the gRPC clients. It closes with its last clone.
#[derive(Clone)]
pub(crate) struct Connection {
    requests: SendRequest<Body>,
    origin: Uri,
    pub token: Option<HeaderValue>,
}

impl Connection {
    pub async fn open(endpoint: &Endpoint, credentials: &Credentials) -> Result<Self> {
        let stream = dial(endpoint, credentials)
            .await
            .map_err(|error| io_error(&error))?;
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL);
        let opened = builder.handshake(TokioIo::new(stream)).await;
        let (requests, driver) = opened.map_err(|error| io_error(&io::Error::other(error)))?;
        tokio::spawn(driver);
        Ok(Self {
            requests,
            origin: endpoint.uri.clone(),
            token: None,
        })
    }
}

pub(crate) async fn dial(
    endpoint: &Endpoint,
    credentials: &Credentials,
) -> io::Result<Box<dyn Stream>> {
    let dialing = async {
        let stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        stream.set_nodelay(true)?;
        if !endpoint.has_tls {
            return Ok(Box::new(stream) as Box<dyn Stream>);
        }
        let name = ServerName::try_from(endpoint.host.clone()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&credentials.tls));
        Ok(Box::new(connector.connect(name, stream).await?) as Box<dyn Stream>)
    };
    timeout(CALL_TIMEOUT, dialing)
        .await
        .map_err(|_| io::ErrorKind::TimedOut)?
}

/// Whether `endpoint` has a certificate for `name` that `tls` trusts.
pub(crate) async fn is_certified(endpoint: &Endpoint, tls: Arc<ClientConfig>, name: &str) -> bool {
    let handshake = async {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        TlsConnector::from(tls).connect(name, stream).await
    };
    matches!(timeout(CALL_TIMEOUT, handshake).await, Ok(Ok(_)))
}

/// Finds out whether the source rejects the client's certificate. TLS 1.3 says so only after the
/// handshake, and HTTP/2 then reports a closed connection.
pub(crate) async fn rejection(endpoint: &Endpoint, credentials: &Credentials) -> Option<Error> {
    let reading = async { dial(endpoint, credentials).await?.read_u8().await };
    let error = timeout(ALERT_TIMEOUT, reading).await.ok()?.err()?;
    Some(io_error(&error)).filter(|error| error.reason == SOURCE_ACCESS_DENIED)
}

fn io_error(error: &io::Error) -> Error {
    use rustls::Error::{AlertReceived, InvalidCertificate};
    let (reason, what) = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(InvalidCertificate(_)) => {
            (SOURCE_ACCESS_DENIED, "cannot verify the source with ca.crt")
        }
        Some(AlertReceived(_)) => (
            SOURCE_ACCESS_DENIED,
            "the source needs a tls.crt that it trusts",
        ),
        _ => (SOURCE_UNREACHABLE, "cannot connect"),
    };
    Error::caused_by(reason, what, error)
}

/// Awaits a call that reads little. `doing` completes "cannot".
pub(crate) async fn call<T>(
    doing: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T> {
    Ok(within(CALL_TIMEOUT, doing, call).await?.into_inner())
}

/// Like [`call`], for one that may read a whole database.
pub(crate) async fn scan<T>(
    doing: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T> {
    Ok(within(SCAN_TIMEOUT, doing, call).await?.into_inner())
}

/// Awaits a call or a message for up to `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    doing: &str,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T> {
    let late = |_| {
        Err(Status::deadline_exceeded(format!(
            "no answer within {limit:?}"
        )))
    };
    let result = timeout(limit, Box::pin(call)).await.unwrap_or_else(late);
    result.map_err(|status| status_error(doing, &status))
}

/// Classifies by text where etcd's and kine's codes are ambiguous. An expired token counts as an
/// outage, because the next connection gets a new one.
pub(crate) fn status_error(doing: &str, status: &Status) -> Error {
    let message = status.message();
    let has = |texts: &[&str]| texts.iter().any(|text| message.contains(text));
    let denials = [PERMISSION_DENIED, AUTH_FAILED, USER_EMPTY, USER_NOT_FOUND];
    let (reason, advice) = if has(&denials) {
        (
            SOURCE_ACCESS_DENIED,
            "; give the credentials of a user with the root role",
        )
    } else if has(&[COMPACTED]) {
        (SOURCE_COMPACTED, "")
    } else if status.code() == Code::Unimplemented
        || is_oversized(status)
        || has(&["is not supported", "is not enabled"])
    {
        (SOURCE_UNSUPPORTED, "")
    } else {
        (SOURCE_UNREACHABLE, "")
    };
    // tonic puts this before the error of a connection that ended between two calls.
    let message = message.trim_start_matches("Service was not ready: ");
    let message = format!("cannot {doing}: {message}{advice}");
    match std::error::Error::source(status) {
        Some(cause) => Error::caused_by(reason, message, cause),
        None => Error::new(reason, message),
    }
}

/// Whether a response exceeded the client's limit. The text is that of this process's own tonic.
pub(crate) fn is_oversized(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().contains("too large")
}

/// Turns an error with this `reason` into `None`.
pub(crate) fn unless<T>(reason: &str, result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.reason == reason => Ok(None),
        result => result.map(Some),
    }
}

/// Gives a plain message to the error of a connection that has ended. hyper reports that as a
/// closed channel or a canceled operation.
fn name_closed(error: hyper::Error) -> BoxError {
    if error.is_closed() || error.is_canceled() {
        return "the connection was closed".into();
    }
    error.into()
}

impl tower::Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.requests.poll_ready(context).map_err(name_closed)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let mut uri = self.origin.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from_parts(uri).expect("it has a scheme, a host and a path");
        // A partitioned member then fails calls and ends watches.
        let headers = request.headers_mut();
        headers.insert("hasleader", HeaderValue::from_static("true"));
        if let Some(token) = &self.token {
            headers.insert("token", token.clone());
        }
        Box::pin(self.requests.send_request(request).map_err(name_closed))
    }
}

#[cfg(test)]
mod tests {
    use standby_etcd::pb::etcdserverpb::RangeRequest;
    use standby_etcd::pb::etcdserverpb::kv_client::KvClient;

    use super::*;

    #[tokio::test]
    async fn a_call_names_a_connection_that_ended_before_it() {
        let (stream, server) = tokio::io::duplex(4096);
        let builder = Builder::new(TokioExecutor::new());
        let (requests, driver) = builder.handshake(TokioIo::new(stream)).await.unwrap();
        drop((driver, server));
        let mut client = KvClient::new(Connection {
            requests,
            origin: Uri::from_static("http://source"),
            token: None,
        });
        let read = call("read", client.range(RangeRequest::default())).await;
        let error = read.unwrap_err();
        assert_eq!(error.reason, SOURCE_UNREACHABLE);
        assert_eq!(error.message, "cannot read: the connection was closed");
    }
}
