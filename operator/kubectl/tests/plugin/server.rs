//! An in-memory API server. It supports get, list, watch, create and conditional merge patches, and
//! can simulate missing permissions, conflicts and the operator's status updates.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use json_patch::merge;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use standby_kubectl::client::ApiClient;
use standby_kubectl::client::forward::Kubectl;
use tower::service_fn;

pub const CLUSTERS: &str = "/apis/standby.dev/v1alpha1/namespaces/shop/standbyclusters";

/// A request that the server received.
#[derive(Clone, Debug)]
pub struct Call {
    pub method: Method,
    pub path: String,
    pub query: String,
    pub body: Value,
    pub content_type: String,
}

type Reaction = Box<dyn Fn(&mut Value) + Send>;

/// The state of the server.
#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Value>,
    pub texts: BTreeMap<String, String>,
    /// The log of every pod that has none in `texts`.
    pub log: Option<String>,
    /// Path prefixes that return 403.
    pub forbidden: Vec<&'static str>,
    /// Whether the CRDs are missing.
    pub crds_missing: bool,
    /// Whether every request returns 401.
    pub unauthenticated: bool,
    /// Number of upcoming patches that hit a conflict.
    pub conflicts: usize,
    /// The operator's status updates as merge patches. After the first patch, one is applied before
    /// each get.
    pub script: VecDeque<Value>,
    /// Reacts to each patch, for requests whose value a script cannot know.
    pub on_patch: Option<Reaction>,
    /// A merge patch for each object that is created.
    pub on_create: Option<Value>,
    /// Events returned by the next watch.
    pub events: Vec<Value>,
    pub calls: Vec<Call>,
    patched: bool,
}

/// A shared handle to the server.
#[derive(Clone, Default)]
pub struct Server(Arc<Mutex<State>>);

impl Server {
    /// Creates a server that holds these clusters.
    pub fn with(clusters: &[Value]) -> Self {
        let server = Self::default();
        server.with_state(|state| {
            for cluster in clusters {
                let path = format!(
                    "/apis/standby.dev/v1alpha1/namespaces/{}/standbyclusters/{}",
                    cluster["metadata"]["namespace"]
                        .as_str()
                        .expect("a namespace"),
                    cluster["metadata"]["name"].as_str().expect("a name"),
                );
                state.objects.insert(path, cluster.clone());
            }
        });
        server
    }

    pub fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.0.lock().expect("the lock is not poisoned"))
    }

    pub fn client(&self) -> ApiClient {
        let server = self.clone();
        let service = service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move { Ok::<_, Infallible>(server.respond(request).await) }
        });
        ApiClient {
            kube: Client::new(service, "shop"),
            namespace: "shop".into(),
            kubectl: Kubectl {
                program: "false".into(),
                flags: Vec::new(),
            },
        }
    }

    /// The patch requests received so far.
    pub fn patches(&self) -> Vec<Call> {
        self.with_state(|state| {
            let writes = state
                .calls
                .iter()
                .filter(|call| call.method == Method::PATCH);
            writes.cloned().collect()
        })
    }

    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let bytes = body.collect().await.expect("a body").to_bytes();
        let call = Call {
            method: head.method,
            path: head.uri.path().to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
            content_type: head
                .headers
                .get("content-type")
                .map_or(String::new(), |value| value.to_str().expect("text").into()),
        };
        self.with_state(|state| {
            state.calls.push(call.clone());
            state.respond(&call)
        })
    }
}

impl State {
    fn respond(&mut self, call: &Call) -> Response<Body> {
        let path = call.path.as_str();
        if self.unauthenticated {
            return failure(401, "Unauthorized", "Unauthorized");
        }
        if self.forbidden.iter().any(|start| path.starts_with(start)) {
            return failure(
                403,
                "Forbidden",
                &format!("{path} is forbidden: User \"ada\" cannot"),
            );
        }
        if self.crds_missing && path.starts_with("/apis/standby.dev/") {
            return text(404, "404 page not found\n");
        }
        let log = self.log.as_ref().filter(|_| path.ends_with("/log"));
        if let Some(found) = self.texts.get(path).or(log) {
            return text(200, found);
        }
        match call.method {
            Method::POST if path.ends_with("/selfsubjectreviews") => json_of(
                201,
                &json!({"kind": "SelfSubjectReview", "apiVersion": "authentication.k8s.io/v1",
                    "metadata": {}, "status": {"userInfo": {"username": "ada@example.org"}}}),
            ),
            Method::POST => self.create(call),
            Method::PATCH => self.patch(call),
            Method::DELETE => match self.objects.remove(path) {
                Some(object) => json_of(200, &object),
                None => failure(404, "NotFound", "not found"),
            },
            _ if call.query.contains("watch=true") => self.watch(),
            _ => self.get(path),
        }
    }

    fn get(&mut self, path: &str) -> Response<Body> {
        if self.patched
            && path.contains("/standbyclusters/")
            && let Some(step) = self.script.pop_front()
            && let Some(object) = self.objects.get_mut(path)
        {
            merge(object, &step);
        }
        if let Some(object) = self.objects.get(path) {
            return json_of(200, object);
        }
        let kind = path.rsplit('/').next().unwrap_or_default();
        let list = ![
            "standbyclusters",
            "standbyviews",
            "secrets",
            "persistentvolumeclaims",
        ]
        .iter()
        .any(|kind| path.contains(&format!("/{kind}/")));
        let is_api_group = path.matches('/').count() == 2;
        if list && !is_api_group {
            let items: Vec<&Value> = self
                .objects
                .iter()
                .filter(|(name, _)| listed(path, name))
                .map(|(_, object)| object)
                .collect();
            return json_of(
                200,
                &json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "50"},
                    "items": items}),
            );
        }
        failure(404, "NotFound", &format!("{kind} not found"))
    }

    fn create(&mut self, call: &Call) -> Response<Body> {
        let name = call.body["metadata"]["name"].as_str().expect("a name");
        let path = format!("{}/{name}", call.path);
        if self.objects.contains_key(&path) {
            return failure(409, "AlreadyExists", "already exists");
        }
        let mut object = call.body.clone();
        if let Some((_, manager)) = call.query.split_once("fieldManager=") {
            object["metadata"]["creationTimestamp"] = json!("2026-11-21T12:00:00Z");
            object["metadata"]["managedFields"] =
                json!([{"manager": manager, "operation": "Update", "fieldsV1": {"f:spec": {}}}]);
        }
        if let Some(patch) = &self.on_create {
            merge(&mut object, patch);
        }
        self.objects.insert(path, object.clone());
        self.patched = true;
        json_of(201, &object)
    }

    fn patch(&mut self, call: &Call) -> Response<Body> {
        let Some(object) = self.objects.get_mut(&call.path) else {
            return failure(404, "NotFound", "not found");
        };
        let version = object["metadata"]["resourceVersion"].as_str();
        let version: u64 = version.and_then(|text| text.parse().ok()).unwrap_or(0);
        if self.conflicts > 0 {
            self.conflicts -= 1;
            object["metadata"]["resourceVersion"] = (version + 1).to_string().into();
            return failure(409, "Conflict", "the object has been modified");
        }
        let given = &call.body["metadata"]["resourceVersion"];
        if given
            .as_str()
            .is_some_and(|given| given != version.to_string())
        {
            return failure(409, "Conflict", "the object has been modified");
        }
        merge(object, &call.body);
        if let Some(react) = &self.on_patch {
            react(object);
        }
        object["metadata"]["resourceVersion"] = (version + 1).to_string().into();
        self.patched = true;
        json_of(200, object)
    }

    fn watch(&mut self) -> Response<Body> {
        let lines: String = self
            .events
            .drain(..)
            .map(|event| format!("{event}\n"))
            .collect::<Vec<_>>()
            .concat();
        text(200, &lines)
    }
}

/// Whether the object at path `object` belongs to the namespaced or cluster-wide list at path
/// `list`.
fn listed(list: &str, object: &str) -> bool {
    let Some((directory, _)) = object.rsplit_once('/') else {
        return false;
    };
    if directory == list {
        return true;
    }
    let Some((start, rest)) = directory.split_once("/namespaces/") else {
        return false;
    };
    let kind = rest.split_once('/').map_or("", |(_, kind)| kind);
    list == format!("{start}/{kind}")
}

fn failure(code: u16, reason: &str, message: &str) -> Response<Body> {
    json_of(
        code,
        &json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": message,
            "reason": reason, "code": code}),
    )
}

fn json_of(code: u16, body: &Value) -> Response<Body> {
    text(code, &body.to_string())
}

fn text(code: u16, body: &str) -> Response<Body> {
    Response::builder()
        .status(StatusCode::from_u16(code).expect("a status"))
        .body(Body::from(body.as_bytes().to_vec()))
        .expect("a response")
}
