//! The etcd-compatible HTTP endpoints on the client port: health, version, metrics and variables.
//! The checks themselves are in [`crate::health`].

use std::sync::Arc;

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use prometheus::{Encoder as _, IntCounter, Registry, TextEncoder};
use tonic::body::Body;

use crate::error::EtcdError;
use crate::health::{Check, HealthSource};

/// The etcd version reported to clients, which parse it.
pub const ETCD_VERSION: &str = "3.7.5";
/// The cluster and storage version that etcd 3.7.5 reports.
pub const ETCD_CLUSTER_VERSION: &str = "3.7.0";

/// The paths, each with those below it.
const ROOTS: [&str; 6] = [
    "/health",
    "/livez",
    "/readyz",
    "/version",
    "/metrics",
    "/debug/vars",
];

const LIVEZ: [Check; 1] = [Check::SerializableRead];
const READYZ: [Check; 4] = [
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
];

/// Serves the HTTP endpoints.
pub struct HttpApi {
    health: Arc<dyn HealthSource>,
    registry: Registry,
    healthy: IntCounter,
    unhealthy: IntCounter,
}

impl HttpApi {
    /// Creates the endpoints and adds etcd's health counters to `registry`.
    pub fn new(
        health: Arc<dyn HealthSource>,
        registry: Registry,
    ) -> Result<Self, prometheus::Error> {
        let healthy = IntCounter::new(
            "etcd_server_health_success",
            "The total number of successful health checks",
        )?;
        let unhealthy = IntCounter::new(
            "etcd_server_health_failures",
            "The total number of failed health checks",
        )?;
        registry.register(Box::new(healthy.clone()))?;
        registry.register(Box::new(unhealthy.clone()))?;
        Ok(Self {
            health,
            registry,
            healthy,
            unhealthy,
        })
    }

    /// The same endpoints and counters with other checks.
    pub(crate) fn with_health(&self, health: Arc<dyn HealthSource>) -> Self {
        Self {
            health,
            registry: self.registry.clone(),
            healthy: self.healthy.clone(),
            unhealthy: self.unhealthy.clone(),
        }
    }

    /// Whether `path` belongs to one of the endpoints.
    pub(crate) fn serves(path: &str) -> bool {
        root_of(path).is_some()
    }

    /// Handles one request.
    pub async fn handle<B>(&self, request: &Request<B>) -> Response<Body> {
        let path = request.uri().path();
        let query = Query(request.uri().query().unwrap_or_default());
        let get = request.method() == Method::GET
            || (request.method() == Method::HEAD && path == "/metrics");
        let Some(root) = root_of(path) else {
            return not_found();
        };
        if !get {
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
            response
                .headers_mut()
                .insert(header::ALLOW, HeaderValue::from_static("GET"));
            return response;
        }
        match (root, &path[root.len()..]) {
            ("/health", "") => self.health(query).await,
            ("/livez", rest) => self.checks(&LIVEZ, rest, query).await,
            ("/readyz", rest) => self.checks(&READYZ, rest, query).await,
            ("/version", "") => version(),
            ("/metrics", "") => self.metrics(),
            ("/debug/vars", "") => variables(),
            _ => not_found(),
        }
    }

    async fn health(&self, query: Query<'_>) -> Response<Body> {
        let reason = self.unhealthy_reason(query).await;
        let healthy = reason.is_empty();
        let text =
            serde_json::json!({ "health": healthy.to_string(), "reason": reason }).to_string();
        if healthy {
            self.healthy.inc();
            return plain(StatusCode::OK, text);
        }
        self.unhealthy.inc();
        plain(StatusCode::SERVICE_UNAVAILABLE, text + "\n")
    }

    /// Why the node is unhealthy; empty if it is healthy.
    async fn unhealthy_reason(&self, query: Query<'_>) -> String {
        let alarms = self.health.alarms();
        if let Some(alarm) = alarms
            .into_iter()
            .find(|alarm| !query.has("exclude", alarm))
        {
            return format!("ALARM {alarm}");
        }
        let serializable = query.has("serializable", "true");
        if !serializable && !self.health.knows_leader() {
            return "RAFT NO LEADER".to_owned();
        }
        let read = if serializable {
            Check::SerializableRead
        } else {
            Check::LinearizableRead
        };
        match self.health.check(read).await {
            Ok(()) => String::new(),
            Err(reason) => format!("RANGE ERROR:{reason}"),
        }
    }

    /// Runs all `checks` if `rest` is empty, or else the one that it names.
    async fn checks(&self, checks: &[Check], rest: &str, query: Query<'_>) -> Response<Body> {
        let is_chosen = |check: &Check| match rest.strip_prefix('/') {
            None => !query.has("exclude", check.name()),
            Some(name) => check.name() == name,
        };
        let chosen: Vec<Check> = checks.iter().copied().filter(is_chosen).collect();
        if chosen.is_empty() && !rest.is_empty() {
            return not_found();
        }
        let mut report = String::new();
        let mut failed = false;
        for check in chosen {
            let outcome = self.health.check(check).await;
            failed |= outcome.is_err();
            let line = match outcome {
                Ok(()) => format!("[+]{} ok\n", check.name()),
                Err(reason) => format!("[-]{} failed: {reason}\n", check.name()),
            };
            report.push_str(&line);
        }
        if failed {
            return plain(StatusCode::SERVICE_UNAVAILABLE, report + "\n");
        }
        let text = if query.contains("verbose") {
            report + "ok\n"
        } else {
            "ok\n".to_owned()
        };
        plain(StatusCode::OK, text)
    }

    fn metrics(&self) -> Response<Body> {
        let encoder = TextEncoder::new();
        let mut text = Vec::new();
        match encoder.encode(&self.registry.gather(), &mut text) {
            Ok(()) => build_response(
                StatusCode::OK,
                "text/plain; version=0.0.4; charset=utf-8",
                text,
            ),
            Err(error) => plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("metrics: {error}\n"),
            ),
        }
    }
}

fn root_of(path: &str) -> Option<&'static str> {
    ROOTS.into_iter().find(|root| {
        let rest = path.strip_prefix(root);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Of Go's `expvar` variables, the one that has a meaning here. The flags name files, but hold no
/// secrets.
fn variables() -> Response<Body> {
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    let text = serde_json::json!({ "cmdline": arguments.collect::<Vec<_>>() }).to_string();
    build_response(
        StatusCode::OK,
        "application/json; charset=utf-8",
        text + "\n",
    )
}

fn version() -> Response<Body> {
    let text = format!(
        r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{ETCD_CLUSTER_VERSION}","storage":"{ETCD_CLUSTER_VERSION}"}}"#
    );
    build_response(StatusCode::OK, "application/json", text)
}

pub(crate) fn forbidden(error: &EtcdError) -> Response<Body> {
    plain(StatusCode::FORBIDDEN, format!("{error}\n"))
}

pub(crate) fn not_found() -> Response<Body> {
    plain(StatusCode::NOT_FOUND, "404 page not found\n")
}

fn plain(status: StatusCode, text: impl Into<bytes::Bytes>) -> Response<Body> {
    let mut response = build_response(status, "text/plain; charset=utf-8", text);
    let nosniff = HeaderValue::from_static("nosniff");
    response
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}

fn build_response(
    status: StatusCode,
    content: &'static str,
    text: impl Into<bytes::Bytes>,
) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(text.into())));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content));
    response
}

/// A URL's query parameters. The values used here are plain words, so they are not unescaped.
#[derive(Clone, Copy)]
struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let pairs = self.0.split('&');
        pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }

    fn contains(self, name: &str) -> bool {
        self.pairs().any(|pair| pair.0 == name)
    }

    fn has(self, name: &str, value: &str) -> bool {
        self.pairs().any(|pair| pair == (name, value))
    }
}

#[cfg(test)]
mod tests;
