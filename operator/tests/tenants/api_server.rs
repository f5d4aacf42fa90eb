//! An API server that stores whatever it is given, and serves lists and watches of it.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

/// An object's plural, namespace and name.
type Key = [String; 3];

#[derive(Clone)]
pub struct ApiServer {
    address: std::net::SocketAddr,
    state: Arc<Mutex<Stored>>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Stored {
    objects: BTreeMap<Key, Arc<Value>>,
    /// Every change, with its plural and its type. The one at index N has resource version N + 1.
    history: Vec<(String, &'static str, Arc<Value>)>,
    /// The plural of the kind that cannot be written.
    refused: Option<&'static str>,
}

impl ApiServer {
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
            changed: watch::Sender::new(()),
        };
        let router = axum::Router::new()
            .fallback(handle)
            .with_state(server.clone());
        tokio::spawn(axum::serve(listener, router).into_future());
        server
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The object, or null.
    pub fn get(&self, plural: &str, namespace: &str, name: &str) -> Value {
        let key = [plural, namespace, name].map(str::to_owned);
        self.state
            .lock()
            .objects
            .get(&key)
            .map_or(Value::Null, |object| Value::clone(object))
    }

    pub fn all(&self, plural: &str) -> Vec<Arc<Value>> {
        let state = self.state.lock();
        let of_kind = state.objects.iter().filter(|(key, _)| key[0] == plural);
        of_kind.map(|(_, object)| object.clone()).collect()
    }

    pub fn store(&self, plural: &str, object: Value) {
        let text = |field: &str| {
            object["metadata"][field]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        let key = [plural.to_owned(), text("namespace"), text("name")];
        self.commit(&mut self.state.lock(), key, "MODIFIED", object);
    }

    pub fn add_hosts(&self) {
        for host in 0..3 {
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let metadata = json!({"name": format!("host-{host}")});
            self.store("nodes", json!({"metadata": metadata, "status": status}));
        }
    }

    pub fn edit(&self, plural: &str, namespace: &str, name: &str, edit: impl FnOnce(&mut Value)) {
        let key = [plural, namespace, name].map(str::to_owned);
        let mut state = self.state.lock();
        let mut object = Value::clone(&state.objects[&key]);
        edit(&mut object);
        self.commit(&mut state, key, "MODIFIED", object);
    }

    pub fn remove_where(&self, is_removed: impl Fn(&Value) -> bool) {
        let mut state = self.state.lock();
        for (key, object) in state.objects.clone() {
            if is_removed(&object) {
                self.commit(&mut state, key, "DELETED", Value::clone(&object));
            }
        }
    }

    pub fn refuse_writes(&self, plural: Option<&'static str>) {
        self.state.lock().refused = plural;
    }

    fn commit(
        &self,
        state: &mut Stored,
        key: Key,
        change: &'static str,
        mut object: Value,
    ) -> Arc<Value> {
        let version = (state.history.len() + 1).to_string();
        if object["metadata"]["uid"].is_null() {
            object["metadata"]["uid"] = json!(format!("uid-{version}"));
        }
        object["metadata"]["resourceVersion"] = json!(version);
        let object = Arc::new(object);
        state.history.push((key[0].clone(), change, object.clone()));
        if change == "DELETED" {
            state.objects.remove(&key);
        } else {
            state.objects.insert(key, object.clone());
        }
        self.changed.send_replace(());
        object
    }

    fn list(&self, plural: &str, selector: &str) -> Response {
        let version = self.state.lock().history.len();
        let all = self.all(plural);
        let selected = all.iter().filter(|object| is_selected(object, selector));
        let items: Vec<_> = selected.map(ToString::to_string).collect();
        let items = items.join(",");
        format!(r#"{{"items":[{items}],"metadata":{{"resourceVersion":"{version}"}}}}"#)
            .into_response()
    }

    fn watch(self, plural: String, selector: String, after: usize) -> Response {
        let changed = self.changed.subscribe();
        let history = futures::stream::unfold(
            (self, changed, after),
            async |(server, mut changed, next)| {
                loop {
                    let change = server.state.lock().history.get(next).cloned();
                    match change {
                        Some(change) => return Some((change, (server, changed, next + 1))),
                        None => changed.changed().await.ok()?,
                    }
                }
            },
        );
        let events = history.filter_map(move |(kind, change, object)| {
            let line = || format!("{{\"type\":\"{change}\",\"object\":{object}}}\n");
            let is_wanted = kind == plural && is_selected(&object, &selector);
            std::future::ready(is_wanted.then(line).map(Ok::<_, Infallible>))
        });
        Body::from_stream(events).into_response()
    }
}

async fn handle(
    State(server): State<ApiServer>,
    Query(query): Query<HashMap<String, String>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    body: Bytes,
) -> Response {
    let segments: Vec<&str> = uri.path().split('/').collect();
    let (namespace, path) = match &segments[if segments[1] == "api" { 3 } else { 4 }..] {
        ["namespaces", namespace, path @ ..] if !path.is_empty() => (*namespace, path),
        path => ("", path),
    };
    if method == Method::GET && path.len() == 1 {
        let selector = query.get("labelSelector").cloned().unwrap_or_default();
        if !query.contains_key("watch") {
            return server.list(path[0], &selector);
        }
        return server.watch(
            path[0].to_owned(),
            selector,
            query["resourceVersion"].parse().unwrap(),
        );
    }
    let mut sent: Value = serde_json::from_slice(&body).unwrap_or_default();
    let name = path.get(1).copied().or(sent["metadata"]["name"].as_str());
    let key = [path[0], namespace, name.unwrap_or_default()].map(str::to_owned);
    if path[0] == "events" || query.contains_key("dryRun") {
        return body.into_response();
    }
    let mut state = server.state.lock();
    if method != Method::GET && state.refused == Some(path[0]) {
        return failure(StatusCode::FORBIDDEN, "Forbidden");
    }
    let stored = state.objects.get(&key).cloned();
    let expected = &sent["metadata"]["resourceVersion"];
    let is_apply = headers
        .get("content-type")
        .is_some_and(|kind| kind == "application/apply-patch+yaml");
    let (change, object) = match (method, stored) {
        (Method::GET, Some(stored)) => return stored.to_string().into_response(),
        (Method::POST, Some(_)) => return failure(StatusCode::CONFLICT, "AlreadyExists"),
        (_, Some(stored))
            if !expected.is_null() && *expected != stored["metadata"]["resourceVersion"] =>
        {
            return failure(StatusCode::CONFLICT, "Conflict");
        }
        (Method::DELETE, Some(stored)) => ("DELETED", Value::clone(&stored)),
        (Method::PATCH, Some(stored)) => {
            let mut patched = Value::clone(&stored);
            if path.len() == 3 {
                patched["status"] = sent["status"].take();
            } else {
                json_patch::merge(&mut patched, &sent);
            }
            // As in Kubernetes, a write that changes nothing keeps the version.
            if patched == *stored {
                return stored.to_string().into_response();
            }
            ("MODIFIED", patched)
        }
        (Method::PUT, Some(_)) => ("MODIFIED", sent),
        (method, None) if method == Method::POST || (is_apply && path.len() == 2) => {
            ("ADDED", sent)
        }
        _ => return failure(StatusCode::NOT_FOUND, "NotFound"),
    };
    server
        .commit(&mut state, key, change, object)
        .to_string()
        .into_response()
}

fn failure(code: StatusCode, reason: &str) -> Response {
    let status =
        json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code.as_u16()});
    (code, status.to_string()).into_response()
}

fn is_selected(object: &Value, selector: &str) -> bool {
    let labels = &object["metadata"]["labels"];
    let mut requirements = selector
        .split(',')
        .filter(|requirement| !requirement.is_empty());
    requirements.all(|requirement| match requirement.split_once('=') {
        Some((key, value)) => labels[key] == value,
        None => !labels[requirement].is_null(),
    })
}
