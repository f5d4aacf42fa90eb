//! A proxy between the operator and the API server. It records the operator's writes, and injects a
//! fault at one of them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use http::{Method, Request, Response, Uri, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use standby_e2e::error::Result;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// How long a watch stays frozen. The operator repeats an action if its caches do not show the result
/// within a second.
const FREEZE: Duration = Duration::from_secs(3);
/// The resources whose caches the operator acts on.
const WATCHED: [&str; 6] = [
    "pods",
    "persistentvolumeclaims",
    "standbyclusters",
    "standbyviews",
    "services",
    "endpointslices",
];

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What happens at a write. The API server executes the write in every case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The operator is killed before it gets the response, and is started again.
    Kill,
    /// The connection breaks before the response.
    LostResponse,
    /// One watch delivers nothing for a while, beginning just before the write.
    FrozenWatch,
}

/// Identifies a write in every run of an operation. Names are left out, because runs differ in which
/// node has which role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub method: Method,
    /// The resource, with its subresource.
    pub resource: String,
    /// The number of earlier writes with this method and resource.
    pub occurrence: usize,
}

/// A fault at a write.
#[derive(Clone, Debug)]
pub struct Interruption {
    pub fault: Fault,
    pub write: Write,
}

impl Interruption {
    /// A fault at the write with this `number` among those of its kind, counted from 1.
    pub fn at(fault: Fault, method: Method, resource: &str, number: usize) -> Self {
        let write = Write {
            method,
            resource: resource.to_owned(),
            occurrence: number - 1,
        };
        Self { fault, write }
    }

    /// The watch that shows the write. For a resource that is not watched, the others take turns.
    fn frozen_watch(&self) -> &'static str {
        let written = self.write.resource.split('/').next();
        let own = WATCHED.into_iter().find(|name| Some(*name) == written);
        own.unwrap_or(WATCHED[self.write.occurrence % WATCHED.len()])
    }
}

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write = &self.write;
        let number = write.occurrence + 1;
        match self.fault {
            Fault::Kill => write!(f, "killed"),
            Fault::LostResponse => write!(f, "response lost"),
            Fault::FrozenWatch => write!(f, "watch of {} frozen", self.frozen_watch()),
        }?;
        write!(f, " at {} {} #{number}", write.method, write.resource)
    }
}

/// The proxy of one run.
pub struct Proxy {
    api: Client,
    state: Mutex<State>,
    /// Notified when the operator must be killed and started again.
    pub kill_requested: Notify,
}

struct State {
    writes: Vec<Write>,
    /// The interruption that has not happened yet.
    pending: Option<Interruption>,
    frozen_until: BTreeMap<&'static str, Instant>,
    /// The time of the last write, or the end of the fault if that is later.
    busy_until: Instant,
}

impl Proxy {
    /// Creates a proxy that forwards with the credentials of `api`.
    pub fn new(api: Client) -> Arc<Self> {
        let state = State {
            writes: Vec::new(),
            pending: None,
            frozen_until: BTreeMap::new(),
            busy_until: Instant::now(),
        };
        Arc::new(Self {
            api,
            state: Mutex::new(state),
            kill_requested: Notify::new(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the writes so far, and prepares `interruption`.
    pub fn begin(&self, interruption: Option<Interruption>) {
        let mut state = self.state();
        state.writes.clear();
        state.pending = interruption;
        state.busy_until = Instant::now();
    }

    /// The writes since [`Proxy::begin`].
    pub fn writes(&self) -> Vec<Write> {
        self.state().writes.clone()
    }

    /// Whether the write of the interruption has not occurred.
    pub fn is_interruption_pending(&self) -> bool {
        self.state().pending.is_some()
    }

    /// The time since the last write and the end of the fault.
    pub fn quiet_time(&self) -> Duration {
        self.state().busy_until.elapsed()
    }

    /// Counts the next `duration` as not quiet.
    pub fn extend_busy_time(&self, duration: Duration) {
        let mut state = self.state();
        state.busy_until = state.busy_until.max(Instant::now() + duration);
    }

    /// Listens on loopback. The returned future serves connections, and ends only with an error.
    pub async fn listen(self: Arc<Self>) -> Result<(SocketAddr, impl Future<Output = Result<()>>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let serve = async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                let proxy = self.clone();
                let service = service_fn(move |request| proxy.clone().forward(request));
                let io = TokioIo::new(stream);
                connections.spawn(http1::Builder::new().serve_connection(io, service));
            }
        };
        Ok((address, serve))
    }

    /// Forwards one request. An error closes its connection.
    async fn forward(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> std::result::Result<Response<UnsyncBoxBody<Bytes, kube::Error>>, Failure> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        head.headers.remove(header::HOST);
        let resource = resource_of(&head.uri);
        let query = head.uri.query().unwrap_or_default();
        let is_watch = query.contains("watch=true");
        let is_write = head.method != Method::GET
            && !query.contains("dryRun")
            && !matches!(resource.as_str(), "leases" | "events");
        let fault = is_write.then(|| self.record(&head.method, &resource));
        let request = Request::from_parts(head, body.into());
        let response = self.api.send(request).await?;
        match fault.flatten() {
            Some(Fault::Kill) => {
                self.kill_requested.notify_one();
                return std::future::pending().await;
            }
            Some(Fault::LostResponse) => return Err("the response is lost".into()),
            Some(Fault::FrozenWatch) | None => {}
        }
        let hold_while_frozen = move |frame| {
            let until = self.state().frozen_until.get(resource.as_str()).copied();
            async move {
                if let Some(until) = until.filter(|_| is_watch) {
                    sleep_until(until).await;
                }
                frame
            }
        };
        Ok(response.map(|body| {
            StreamBody::new(BodyStream::new(body).then(hold_while_frozen)).boxed_unsync()
        }))
    }

    /// Records a write, and returns the fault that is due at it.
    fn record(&self, method: &Method, resource: &str) -> Option<Fault> {
        self.extend_busy_time(Duration::ZERO);
        let mut state = self.state();
        let is_same = |write: &&Write| write.method == method && write.resource == resource;
        let write = Write {
            method: method.clone(),
            resource: resource.to_owned(),
            occurrence: state.writes.iter().filter(is_same).count(),
        };
        let due = state.pending.take_if(|pending| pending.write == write);
        state.writes.push(write);
        let due = due?;
        if due.fault == Fault::FrozenWatch {
            let until = Instant::now() + FREEZE;
            state.frozen_until.insert(due.frozen_watch(), until);
            state.busy_until = until;
        }
        Some(due.fault)
    }
}

/// The namespaced resource that `uri` addresses, with its subresource. It is empty for any other.
fn resource_of(uri: &Uri) -> String {
    let (_, path) = uri.path().split_once("/namespaces/").unwrap_or_default();
    match path.split('/').collect::<Vec<_>>()[..] {
        [_, resource] | [_, resource, _] => resource.to_owned(),
        [_, resource, _, subresource] => format!("{resource}/{subresource}"),
        _ => String::new(),
    }
}
