//! Counts and times gRPC calls, with the names and labels of etcd's gRPC interceptors.
//!
//! Each method keeps its own counters, so a call looks up no labels and allocates nothing.

use std::pin::Pin;
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper::body::Frame;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry,
    exponential_buckets,
};
use prost_reflect::DescriptorPool;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use super::messages::counted;
use crate::call;
use crate::listing::ListingBody;

const UNARY: &str = "unary";
const SERVER_STREAM: &str = "server_stream";
const BIDI_STREAM: &str = "bidi_stream";

/// The path and the type of each measured method, those of `KV` first. A fixed list keeps clients from
/// creating series.
static METHODS: LazyLock<Vec<(String, &str)>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(crate::pb::DESCRIPTORS);
    let pool = pool.expect("the build writes valid descriptors");
    let mut methods = Vec::new();
    for service in pool.services() {
        for method in service.methods() {
            let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                (true, _) => BIDI_STREAM,
                (false, true) => SERVER_STREAM,
                (false, false) => UNARY,
            };
            methods.push((format!("/{}/{}", service.full_name(), method.name()), kind));
        }
    }
    methods
});

/// One method's series.
struct Method {
    path: &'static str,
    /// The type, the service and the method.
    labels: [&'static str; 3],
    started: IntCounter,
    succeeded: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    /// Created on first use, because a histogram has many series.
    duration: OnceLock<Histogram>,
    all_handled: IntCounterVec,
    all_durations: HistogramVec,
}

impl Method {
    fn is_unary(&self) -> bool {
        self.labels[0] == UNARY
    }

    /// Whether its calls wait for other clients. Their durations would fire etcd's alert for slow requests.
    fn waits_by_design(&self) -> bool {
        matches!(self.labels[2], "Lock" | "Campaign")
    }
}

/// A service whose gRPC calls are measured. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Measured<S> {
    service: S,
    methods: Arc<[Arc<Method>]>,
}

impl<S> Measured<S> {
    /// Wraps `service`, and registers its metrics.
    pub(crate) fn new(service: S, registry: &Registry) -> prometheus::Result<Self> {
        let started = IntCounterVec::new(
            Opts::new("grpc_server_started_total", "Calls started."),
            &["grpc_type", "grpc_service", "grpc_method"],
        )?;
        let handled = IntCounterVec::new(
            Opts::new("grpc_server_handled_total", "Calls ended, by status code."),
            &["grpc_type", "grpc_service", "grpc_method", "grpc_code"],
        )?;
        let durations = HistogramVec::new(
            HistogramOpts::new("grpc_server_handling_seconds", "Duration of unary calls.")
                .buckets(exponential_buckets(0.000_125, 2.0, 17)?),
            &["grpc_type", "grpc_service", "grpc_method"],
        )?;
        let messages = |name, help| {
            IntCounterVec::new(
                Opts::new(name, help),
                &["grpc_type", "grpc_service", "grpc_method"],
            )
        };
        let received = messages("grpc_server_msg_received_total", "Messages received.")?;
        let sent = messages("grpc_server_msg_sent_total", "Messages sent.")?;
        registry.register(Box::new(received.clone()))?;
        registry.register(Box::new(sent.clone()))?;
        registry.register(Box::new(started.clone()))?;
        registry.register(Box::new(handled.clone()))?;
        registry.register(Box::new(durations.clone()))?;
        let methods = METHODS.iter().map(|&(ref path, kind)| {
            let names = path[1..].split_once('/');
            let (service, method) = names.expect("each path names a service and a method");
            Arc::new(Method {
                path,
                labels: [kind, service, method],
                started: started.with_label_values(&[kind, service, method]),
                succeeded: handled.with_label_values(&[kind, service, method, "OK"]),
                received: received.with_label_values(&[kind, service, method]),
                sent: sent.with_label_values(&[kind, service, method]),
                duration: OnceLock::new(),
                all_handled: handled.clone(),
                all_durations: durations.clone(),
            })
        });
        let methods = methods.collect();
        Ok(Self { service, methods })
    }

    /// Wraps another service, whose calls count in the same metrics.
    pub(crate) fn with_service(&self, service: S) -> Self {
        let methods = Arc::clone(&self.methods);
        Self { service, methods }
    }
}

impl<S> Service<Request<Body>> for Measured<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Future: Unpin>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Measuring<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let method = self.methods.iter().find(|method| method.path == path);
        match method {
            Some(method) if method.labels[0] == BIDI_STREAM => {
                request = request.map(|body| counted(body, method.received.clone()));
            }
            Some(method) => method.received.inc(),
            None => {}
        }
        let traced = || request.extensions().get().cloned();
        Measuring {
            call: method.map(|method| Call::start(method, traced())),
            inner: self.service.call(request),
        }
    }
}

/// A call in progress. It is counted when dropped, so that started minus handled calls are the open
/// ones even if clients vanish.
struct Call {
    method: Arc<Method>,
    started: Instant,
    code: Code,
    /// The client's call, whose trace is finished when this is dropped.
    traced: Option<call::Call>,
}

impl Call {
    fn start(method: &Arc<Method>, traced: Option<call::Call>) -> Self {
        method.started.inc();
        Self {
            method: Arc::clone(method),
            started: Instant::now(),
            code: Code::Cancelled,
            traced,
        }
    }

    fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let method = &*self.method;
        if self.code == Code::Ok {
            method.succeeded.inc();
        } else {
            let [kind, service, name] = method.labels;
            let labels = [kind, service, name, &code_label(self.code)];
            method.all_handled.with_label_values(&labels).inc();
        }
        let duration = method.is_unary().then(|| self.started.elapsed());
        if let Some(seconds) = duration.map(|duration| duration.as_secs_f64())
            && !method.waits_by_design()
        {
            let create = || method.all_durations.with_label_values(&method.labels);
            method.duration.get_or_init(create).observe(seconds);
        }
        if let Some(trace) = self.traced.as_ref().and_then(call::Call::trace) {
            trace.finish(method.labels[2], self.code, duration);
        }
    }
}

/// The code as Go spells it.
fn code_label(code: Code) -> String {
    match code {
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}

fn code_in(headers: &HeaderMap) -> Option<Code> {
    let code = headers.get(Status::GRPC_STATUS)?;
    Some(Code::from_bytes(code.as_bytes()))
}

/// A response future, or the body of a stream, that ends its call.
pub(crate) struct Measuring<T> {
    inner: T,
    call: Option<Call>,
}

impl<F, E> Future for Measuring<F>
where
    F: Future<Output = Result<Response<Body>, E>> + Unpin,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let response = ready!(Pin::new(&mut self.inner).poll(context))?;
        let Some(call) = self.call.take() else {
            return Poll::Ready(Ok(response));
        };
        // The headers have a status only if the call failed before its first message.
        match code_in(response.headers()) {
            Some(code) => call.end(code),
            // A listing replaces this body, which is then never read.
            None if call.method.is_unary()
                || response.extensions().get::<ListingBody>().is_some() =>
            {
                call.method.sent.inc();
                call.end(Code::Ok);
            }
            None => {
                let response = response.map(|body| {
                    let inner = counted(body, call.method.sent.clone());
                    Body::new(Measuring {
                        inner,
                        call: Some(call),
                    })
                });
                return Poll::Ready(Ok(response));
            }
        }
        Poll::Ready(Ok(response))
    }
}

impl hyper::body::Body for Measuring<Body> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context));
        let code = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().and_then(code_in),
            Some(Err(status)) => Some(status.code()),
            None => None,
        };
        if let Some(code) = code
            && let Some(call) = self.call.take()
        {
            call.end(code);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests;
