//! Test fixtures and a mock API server.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use futures::stream::{Pending, pending};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Either, Full, StreamBody};
use hyper::body::{Bytes, Frame};
use kube::Client;
use kube::client::Body;
use kube::runtime::events::Reporter;
use parking_lot::Mutex;
use serde_json::{Value, json};
use standby_api::{StandbyCluster, names};
use standby_operator_core::reconciler::balance::Balance;
use standby_operator_core::spec::validate::{Settings, ValidatedCluster, validate};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::BoxError;
use tower_test::mock::{Handle, SendResponse, pair};

use crate::admissions::Admissions;
use crate::clock::Clock;
use crate::context::{Context, Wakers};
use crate::http::Readiness;
use crate::k8s::cache::Caches;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::key::Key;
use crate::leader::leadership::{Leadership, Role};
use crate::metrics::Metrics;

/// The key of the test cluster.
pub fn key() -> Key {
    Key {
        namespace: "shop".into(),
        name: "db".into(),
    }
}

/// The test cluster, with a minimal spec.
pub fn cluster() -> ValidatedCluster {
    let cluster: StandbyCluster = serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "generation": 1},
        "spec": {"storage": {"size": "1Gi"}, "resources": {}}
    }))
    .expect("a cluster");
    validate(&cluster, &settings(), None).expect("a valid cluster")
}

/// The server side of a mock client.
pub type Server = Handle<Request<Body>, Response<Body>>;

/// Creates a mock client and its server.
pub fn server(namespace: &str) -> (Client, Server) {
    let (service, server) = pair::<Request<Body>, Response<Body>>();
    (Client::new(service, namespace), server)
}

/// Creates a client whose requests are handled by `respond`, which returns a status code and body,
/// or `None` for a watch that stays idle.
pub fn mock_client(
    respond: impl Fn(&Method, &str, Value) -> Option<(u16, Value)> + Clone + Send + 'static,
) -> Client {
    type Silence = Pending<Result<Frame<Bytes>, Infallible>>;
    let service = tower::service_fn(move |request: Request<Body>| {
        let respond = respond.clone();
        async move {
            let method = request.method().clone();
            let uri = request.uri().to_string();
            let body = request.into_body().collect().await?.to_bytes();
            let sent = serde_json::from_slice(&body).unwrap_or(Value::Null);
            let (code, body) = match respond(&method, &uri, sent) {
                Some((code, value)) => (code, Either::Left(Full::from(value.to_string()))),
                None => (200, Either::Right(StreamBody::<Silence>::new(pending()))),
            };
            Response::builder()
                .status(code)
                .body(body)
                .map_err(BoxError::from)
        }
    });
    Client::new(service, "shop")
}

/// Operator settings for tests.
pub fn settings() -> Settings {
    Settings {
        node_image: "node:1".into(),
        operator_namespace: "operators".into(),
        version: "0.1.0".into(),
        ..Settings::default()
    }
}

/// Creates a context with empty caches and a mock server for its API calls.
pub fn context() -> (Context, Server) {
    let stopped = CancellationToken::new();
    stopped.cancel();
    let (unanswered, _) = server("shop");
    context_with(Caches::start(
        &unanswered,
        &[],
        ViewWatermarks::default(),
        &stopped,
    ))
}

/// Creates a context with the given caches and a mock server for its API calls.
pub fn context_with(caches: Caches) -> (Context, Server) {
    let (client, server) = server("shop");
    (context_of(client, caches), server)
}

/// Creates a leader's context with the given client and caches.
pub fn context_of(client: Client, caches: Caches) -> Context {
    let reporter = Reporter {
        controller: "standby-operator".into(),
        instance: None,
    };
    let leadership = Leadership::default();
    leadership.set_role(Role::Leader);
    Context {
        leadership: Arc::new(leadership),
        reachability: Arc::default(),
        heartbeats: tokio::runtime::Handle::current(),
        reporter,
        client,
        settings: settings(),
        host: None,
        clock: Clock::start(),
        caches,
        wakers: Wakers::default(),
        admissions: Admissions::default(),
        balance: Balance::new(false).into(),
        events: Arc::new(Semaphore::new(1)),
        metrics: Arc::new(Metrics::new().expect("metrics")),
        readiness: Arc::new(Readiness::default()),
    }
}

/// Returns the next request's method, body and responder.
async fn next(server: &mut Server) -> (Method, Value, SendResponse<Response<Body>>) {
    let (request, send) = server.next_request().await.expect("a request");
    let method = request.method().clone();
    let body = request.into_body().collect().await.expect("a body");
    let value = serde_json::from_slice(&body.to_bytes()).unwrap_or(Value::Null);
    (method, value, send)
}

fn response(code: u16, body: &Value) -> Response<Body> {
    let body = Body::from(serde_json::to_vec(body).expect("json"));
    Response::builder()
        .status(StatusCode::from_u16(code).expect("a status"))
        .body(body)
        .expect("a response")
}

/// Responds to a request.
pub fn respond(send: SendResponse<Response<Body>>, code: u16, body: &Value) {
    send.send_response(response(code, body));
}

/// Responds to the next request and returns its method and body.
pub async fn serve(server: &mut Server, code: u16, body: Value) -> (Method, Value) {
    let (method, value, send) = next(server).await;
    send.send_response(response(code, &body));
    (method, value)
}

/// Responds to the next request with its own body, as the API server does for a write.
pub async fn serve_echo(server: &mut Server) -> (Method, Value) {
    let (method, value, send) = next(server).await;
    send.send_response(response(200, &value));
    (method, value)
}

/// The body of an API error response.
pub fn failure(code: u16, reason: &str) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": reason,
        "reason": reason, "code": code})
}

/// The mock API server's objects, by `plural/name`.
pub type Store = Arc<Mutex<BTreeMap<String, Value>>>;

/// Creates a context whose API server stores objects, starting with `existing`.
pub fn storing_context(existing: &[(&str, Value)]) -> (Context, Store) {
    let objects = existing
        .iter()
        .map(|(at, object)| ((*at).into(), object.clone()));
    let store = Store::new(Mutex::new(objects.collect()));
    let all = store.clone();
    let client = mock_client(move |method, uri, mut sent| {
        let path = uri.split('?').next()?.split_once("/shop/")?.1.to_owned();
        let mut all = all.lock();
        if method == Method::PATCH {
            // In a merge patch, null removes the label.
            if let Some(Value::Object(labels)) = sent.pointer_mut("/metadata/labels") {
                labels.retain(|_, value| !value.is_null());
            }
            all.insert(path.clone(), sent);
        }
        let found = match *method {
            Method::DELETE => all.remove(&path),
            _ => all.get(&path).cloned(),
        };
        Some(found.map_or_else(|| (404, failure(404, "NotFound")), |found| (200, found)))
    });
    (context_of(client, context().0.caches), store)
}

/// An object that is labeled as belonging to `cluster`.
pub fn labeled(cluster: &str) -> Value {
    json!({"metadata": {"labels": {
        names::LABEL_CLUSTER: cluster,
        "app.kubernetes.io/managed-by": names::MANAGED_BY,
    }}})
}

/// The keys of the stored objects.
pub fn names_in(store: &Store) -> Vec<String> {
    store.lock().keys().cloned().collect()
}
