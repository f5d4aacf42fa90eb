//! The HTTP endpoints behind `kubectl standby usage`, `top` and `rewind`. Any node answers for itself.
//! They write nothing, so they work at the quota, and they stop when their client disconnects.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use standby_diagnosis::endpoint::{Message, Progress, Query, REVISION, TOP, USAGE};
use standby_diagnosis::limits::{PROGRESS_INTERVAL, ROWS_MAX};
use standby_diagnosis::top::{Holding, Report, Top};
use standby_diagnosis::usage::Usage;
use standby_interface::budget::Client;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;
use tonic::body::Body;

use super::guard::{Credentials, any_user, root_role};
use super::node::Node;
use crate::auth::Access;
use crate::blocking::run_blocking;
use crate::call::Call;
use crate::command::Caller;
use crate::error::{AuthError, EtcdError};
use crate::http::not_found;
use crate::limits::{TURN_WAIT_MS, USAGE_ATTEMPTS, USAGE_PAUSE_FACTOR, USAGE_STEP_US};
use crate::state::UsageScan;
use crate::watch::WatchHub;

/// Why a request is not served.
struct Refusal {
    status: StatusCode,
    message: String,
}

impl Refusal {
    fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { status, message }
    }
}

/// Serves the endpoints. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DiagnosisService {
    node: Node,
    hub: WatchHub,
    top: Top,
    /// Has one permit, so that usage scans do not overlap.
    scanning: Arc<Semaphore>,
}

/// Whether `path` is one of the endpoints.
pub(crate) fn serves(path: &str) -> bool {
    [USAGE, TOP, REVISION].contains(&path)
}

impl DiagnosisService {
    pub(crate) fn new(node: Node, hub: WatchHub, top: Top) -> Self {
        Self {
            node,
            hub,
            top,
            scanning: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) async fn handle(self, request: Request<()>) -> Response<Body> {
        if !serves(request.uri().path()) {
            return not_found();
        }
        let (status, body) = match self.start(request).await {
            Ok(body) => (StatusCode::OK, body),
            Err(Refusal { status, message }) => {
                let line = line(&Message::<()>::Error(message));
                (status, Body::new(Full::new(line)))
            }
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        let lines = HeaderValue::from_static("application/x-ndjson");
        response.headers_mut().insert(header::CONTENT_TYPE, lines);
        response
    }

    async fn start(self, request: Request<()>) -> Result<Body, Refusal> {
        if request.method() != Method::GET {
            return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "use GET"));
        }
        if request.uri().path() == REVISION {
            return self.find_revision(request).await;
        }
        let is_top = request.uri().path() == TOP;
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let query = query.map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, error))?;
        let call = Call::of(request.extensions(), self.node.view().memory());
        let caller = self
            .authorize(request)
            .await
            .map_err(|error| refusal(&error))?;
        if is_top {
            self.start_top(query, caller)
        } else {
            self.start_usage(query, caller, call.client().clone())
        }
    }

    /// Every user may ask, because each response shows the revision of its own time anyway.
    async fn find_revision(self, request: Request<()>) -> Result<Body, Refusal> {
        let Some(Ok(unix_ms)) = request.uri().query().map(str::parse) else {
            let message = "the query must be a time in milliseconds since 1970";
            return Err(Refusal::new(StatusCode::BAD_REQUEST, message));
        };
        let (who, ()) = Credentials::split(tonic::Request::from_http(request));
        let guard = self.node.guard();
        let enforced = guard.await_enforced().await.map_err(EtcdError::from);
        let checked = enforced.and_then(|_| Ok(guard.check(&who, any_user)?));
        checked.map_err(|error| refusal(&error))?;
        let dated = self.node.view().timeline().find(unix_ms);
        Ok(Body::new(Full::new(line(&Message::Result(dated)))))
    }

    fn start_top(self, query: Query, caller: Option<Caller>) -> Result<Body, Refusal> {
        let run = self.top.start(query.grouping.clone());
        let run =
            run.map_err(|error| Refusal::new(StatusCode::TOO_MANY_REQUESTS, error.to_string()))?;
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let started = Instant::now();
        let total = millis(query.duration);
        let progress = move || Progress {
            done: millis(started.elapsed()).min(total),
            total,
        };
        Ok(report(progress, async move {
            sleep(query.duration).await;
            self.recheck(caller).map(|()| Report {
                tenants: Holding::largest(&self.node.view().memory().holdings(), ROWS_MAX),
                watchers: self.hub.watchers_of(&query.grouping.prefix) as u64,
                ..run.finish()
            })
        }))
    }

    fn start_usage(
        self,
        query: Query,
        caller: Option<Caller>,
        client: Client,
    ) -> Result<Body, Refusal> {
        let Ok(permit) = Arc::clone(&self.scanning).try_acquire_owned() else {
            let message = "another usage scan is running on this node; wait for it to end";
            return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, message));
        };
        let (sender, progress) = watch::channel(Progress::default());
        Ok(report(move || *progress.borrow(), async move {
            let _permit = permit;
            let usage = self.scan(&query, &client, &sender).await?;
            self.recheck(caller).map(|()| usage)
        }))
    }

    /// Requires the root role. In addition to etcd's credentials, this accepts HTTP basic
    /// authentication, so that a client can log in without gRPC or the gateway.
    async fn authorize(&self, request: Request<()>) -> Result<Option<Caller>, EtcdError> {
        let guard = self.node.guard();
        let enforced = guard.await_enforced().await?;
        let Some((store, (name, password))) = enforced.zip(basic_login(request.headers())) else {
            let (who, ()) = Credentials::split(tonic::Request::from_http(request));
            return Ok(guard.check(&who, root_role)?);
        };
        let user = store
            .users
            .get(&name)
            .filter(|user| !user.has_no_password());
        let hash = user.ok_or(AuthError::Failed)?.record.password.clone();
        let verified = guard.passwords().verify_then(&password, hash, || ());
        verified.await?.ok_or(AuthError::Failed)?;
        let caller = Some(Caller::named(&name));
        self.recheck(caller.clone())?;
        Ok(caller)
    }

    /// Checks that the caller still has the root role, whether or not its token is still current.
    /// The role may have been revoked during the work, or a new replica may have received its
    /// users.
    fn recheck(&self, mut caller: Option<Caller>) -> Result<(), EtcdError> {
        if let Some(caller) = &mut caller {
            caller.token_revision = None;
        }
        let Some(store) = self.node.guard().enforced()? else {
            return Ok(());
        };
        let store = &*store;
        let caller = caller.as_ref();
        Ok(Access { store, caller }.admin()?)
    }

    /// Scans the state in short steps. Each step takes a turn and is followed by a pause, so that
    /// clients are served in between.
    async fn scan(
        &self,
        query: &Query,
        client: &Client,
        progress: &watch::Sender<Progress>,
    ) -> Result<Usage, EtcdError> {
        let view = self.node.view();
        let start = || run_blocking(|| UsageScan::start(view, query.grouping.clone(), query.rows));
        let mut scan = start()?;
        let mut attempts = 1;
        loop {
            let step = Duration::from_micros(USAGE_STEP_US);
            let is_done = {
                let turn = timeout(Duration::from_millis(TURN_WAIT_MS), client.turn(0)).await;
                let _turn = turn.map_err(|_| EtcdError::Timeout)?;
                let started = Instant::now();
                run_blocking(|| scan.step(|| started.elapsed() < step))?
            };
            if !scan.is_exact() && attempts < USAGE_ATTEMPTS {
                scan = start()?;
                attempts += 1;
            } else if is_done {
                return Ok(Usage {
                    database_bytes: view.retained_bytes(),
                    quota_bytes: self.node.quota_bytes(),
                    tenants: self
                        .node
                        .tenant_usages()
                        .into_iter()
                        .take(query.rows)
                        .collect(),
                    ..run_blocking(|| scan.finish())
                });
            }
            progress.send_replace(scan.progress());
            sleep(step * USAGE_PAUSE_FACTOR).await;
        }
    }
}

fn basic_login(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let encoded = headers.get(header::AUTHORIZATION)?.as_bytes();
    let decoded = STANDARD.decode(encoded.strip_prefix(b"Basic ")?).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let name = String::from_utf8_lossy(&decoded[..colon]).into_owned();
    Some((name, decoded[colon + 1..].to_vec()))
}

fn refusal(error: &EtcdError) -> Refusal {
    let status = match (error, error.code()) {
        (EtcdError::Auth(AuthError::NotReady), _) => StatusCode::SERVICE_UNAVAILABLE,
        (_, Code::PermissionDenied) => StatusCode::FORBIDDEN,
        (EtcdError::Auth(_), _) => StatusCode::UNAUTHORIZED,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Refusal::new(status, error.to_string())
}

fn line<T: Serialize>(message: &Message<T>) -> Bytes {
    let mut line = serde_json::to_vec(message).expect("a report has only strings as keys");
    line.push(b'\n');
    line.into()
}

/// Streams the progress of `work`, and then its result. The work has a task of its own, so that it
/// ends even if the client stops reading.
fn report<T: Serialize + Send + 'static>(
    progress: impl Fn() -> Progress + Send + 'static,
    work: impl Future<Output = Result<T, EtcdError>> + Send + 'static,
) -> Body {
    let task = AbortOnDropHandle::new(tokio::spawn(work));
    let lines = stream::unfold(Some((task, progress)), |running| async move {
        let (mut task, progress) = running?;
        let (message, running) = match timeout(PROGRESS_INTERVAL, &mut task).await {
            Err(_) => (Message::Progress(progress()), Some((task, progress))),
            Ok(Ok(Ok(result))) => (Message::Result(result), None),
            Ok(Ok(Err(error))) => (Message::Error(error.to_string()), None),
            Ok(Err(error)) => (Message::Error(error.to_string()), None),
        };
        Some((Ok::<_, Infallible>(Frame::data(line(&message))), running))
    });
    Body::new(StreamBody::new(lines))
}
