//! etcd's JSON gateway. It turns a request under `/v3/` into a gRPC call of the same services that
//! gRPC clients reach, so limits, metrics, forwarding and auth need nothing of their own.

mod decode;
mod documents;
mod encode;
mod listing;
mod reply;
mod routes;
mod scanner;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Version, header};
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::call::{Call, Reserved};
use crate::error::EtcdError;
use crate::limits::GATEWAY_BODY_MS;
use crate::listing::ListingBody;
use crate::server::messages::{Item, Messages};
use crate::server::{Dialed, Handler, MessageLimits, Peer};
use crate::services::guard::Guard;

use documents::Documents;
use reply::Reply;
pub(crate) use routes::without_version;
use routes::{Route, Routes};

/// A header with this prefix is passed on as gRPC metadata, without the prefix.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// Serves the paths under `/v3/` and `/v3beta/`.
pub(crate) struct Gateway {
    routes: Routes,
    guard: Arc<Guard>,
    limits: MessageLimits,
}

impl Gateway {
    pub(crate) fn new(guard: Arc<Guard>, limits: MessageLimits) -> Self {
        Self {
            routes: Routes::new(),
            guard,
            limits,
        }
    }

    pub(crate) fn serves(path: &str) -> bool {
        without_version(path).is_some()
    }

    /// Answers a request whose path it [`serves`](Self::serves) by calling `services`.
    pub(crate) async fn handle(
        &self,
        request: Request<Body>,
        services: impl Handler,
    ) -> Response<Body> {
        let reply = Reply::to(request.version());
        let called = self.call(request, services, reply).await;
        called.unwrap_or_else(|status| reply.error(&status))
    }

    async fn call(
        &self,
        request: Request<Body>,
        mut services: impl Handler,
        reply: Reply,
    ) -> Result<Response<Body>, Status> {
        let (parts, body) = request.into_parts();
        let route = self.routes.find(parts.uri.path());
        let route = route.ok_or_else(|| Status::not_found("Not Found"))?;
        if parts.method != Method::POST {
            return Err(Status::unimplemented("Method Not Allowed"));
        }
        let documents = Documents::new(body, self.limits.clone(), &parts.extensions);
        let mut invalid_request = None;
        let body = if route.streams_requests {
            let invalid = Arc::clone(invalid_request.insert(Arc::default()));
            request_stream(documents, Arc::clone(route), invalid)
        } else {
            Body::new(Full::new(single_request(documents, route).await?))
        };
        let mut request = grpc_request(&parts, route, body);
        // Browsers send this header with every POST.
        let is_browser = parts.headers.contains_key(header::ORIGIN);
        if let Some(peer) = parts.extensions.get::<Peer>() {
            let peer = self.guard.in_gateway(peer, is_browser);
            request.extensions_mut().insert(peer);
        }
        let Ok(mut response) = services.call(request).await;
        let listed = response.extensions_mut().remove::<ListingBody>();
        let reserved = response.extensions_mut().remove::<Reserved>();
        let with_memory = |mut response: Response<Body>| {
            if let Some(reserved) = reserved {
                response.extensions_mut().insert(reserved);
            }
            response
        };
        let mut responses = Responses {
            early_status: Status::from_header_map(response.headers()),
            messages: Messages::new(response.into_body()),
            invalid_request,
        };
        if route.streams_responses {
            let response = response_stream(responses, Arc::clone(route), reply).await;
            return Ok(with_memory(response));
        }
        let message = responses.next().await?;
        let message = message.ok_or_else(|| Status::internal("standby: the call has no result"))?;
        // The status follows the message.
        responses.next().await?;
        // A write has happened by now, so only a read may still be refused.
        let needed = message.len() + encode::estimate(message.len());
        if route.is_large_read && needed as u64 > self.limits.memory().response_max() {
            return Err(EtcdError::ResponseTooLarge.into());
        }
        let json = encode::to_json(&route.response, &message, "", "")?;
        let Some(listed) = listed else {
            return Ok(with_memory(Reply::success(Body::new(Full::new(json)))));
        };
        let mut response = Reply::success(Body::empty());
        let body = listing::to_json(listed, &json, self.routes.key_value.clone());
        response.extensions_mut().insert(body);
        Ok(response)
    }
}

/// Reads the one message of a request. As in etcd, an empty body is an empty message, and anything
/// after the first JSON value is ignored.
async fn single_request(mut documents: Documents, route: &Route) -> Result<Bytes, Status> {
    let document = timeout(Duration::from_millis(GATEWAY_BODY_MS), documents.next()).await;
    let document = document.map_err(|_| {
        Status::deadline_exceeded("standby: timed out waiting for the request's body")
    })?;
    documents.discard_rest().await;
    decode::to_grpc(&route.request, document?.as_deref().unwrap_or(b"{}"))
}

/// Converts each JSON value of a body to a message. The services take an error in their requests
/// for a disconnect and just end the call, so the error is also stored in `invalid`.
fn request_stream(documents: Documents, route: Arc<Route>, invalid: Arc<OnceLock<Status>>) -> Body {
    let messages = stream::try_unfold((documents, route), |(mut documents, route)| async move {
        let Some(document) = documents.next().await? else {
            return Ok::<_, Status>(None);
        };
        let message = decode::to_grpc(&route.request, &document)?;
        Ok(Some((Frame::data(message), (documents, route))))
    });
    Body::new(StreamBody::new(messages.inspect(move |message| {
        if let Err(status) = message {
            invalid.get_or_init(|| status.clone());
        }
    })))
}

/// The call for a request, without the identity in the client's certificate.
fn grpc_request(parts: &Parts, route: &Route, body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = route.uri.clone();
    *request.headers_mut() = metadata(&parts.headers);
    if let Some(call) = parts.extensions.get::<Call>() {
        request.extensions_mut().insert(call.clone());
    }
    if let Some(dialed) = parts.extensions.get::<Dialed>() {
        request.extensions_mut().insert(dialed.clone());
    }
    request
}

/// The headers of the gRPC call for a request with `headers`.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    let grpc = HeaderValue::from_static("application/grpc");
    metadata.insert(header::CONTENT_TYPE, grpc);
    for (name, value) in headers {
        let name = match name.as_str().strip_prefix(METADATA_PREFIX) {
            // These describe the encoding of the call, which is not the client's to choose.
            Some(name) if name.starts_with("grpc-") || name.starts_with("content-") => None,
            Some(name) => HeaderName::try_from(name).ok(),
            None => (name == header::AUTHORIZATION).then(|| name.clone()),
        };
        if let Some(name) = name {
            metadata.append(name, value.clone());
        }
    }
    metadata
}

/// The response messages of a gRPC call.
struct Responses {
    messages: Messages,
    /// The status of a call that ended without a message.
    early_status: Option<Status>,
    /// Why the call's request stream ended early.
    invalid_request: Option<Arc<OnceLock<Status>>>,
}

impl Responses {
    /// The next message; `None` if the call has ended successfully.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let status = match self.messages.next().await {
            Ok(Some(Item::Message { bytes, .. })) => return Ok(Some(bytes)),
            Ok(Some(Item::Trailers(trailers))) => Status::from_header_map(&trailers),
            Ok(None) => self.early_status.take(),
            // Only a forwarded call can break.
            Err(error) => Some(Status::unavailable(error.message())),
        };
        let invalid = self.invalid_request.as_ref().and_then(|cell| cell.get());
        match invalid.cloned().or(status) {
            Some(status) if status.code() == tonic::Code::Ok => Ok(None),
            Some(status) => Err(status),
            None => Err(Status::unavailable("standby: the call has no status")),
        }
    }

    /// The next line of a stream. It must be sent as one chunk, because clients parse each chunk by
    /// itself.
    async fn next_line(&mut self, route: &Route) -> Result<Option<Bytes>, Status> {
        let message = self.next().await?;
        let line =
            |message: Bytes| encode::to_json(&route.response, &message, r#"{"result":"#, "}\n");
        message.map(line).transpose()
    }
}

/// Streams the responses. The headers wait for the first one, so that a call that fails at once
/// gets the HTTP status of its error.
async fn response_stream(
    mut responses: Responses,
    route: Arc<Route>,
    reply: Reply,
) -> Response<Body> {
    let first = match responses.next_line(&route).await {
        Ok(Some(first)) => first,
        Ok(None) => return Reply::success(Body::empty()),
        Err(status) => return reply.stream_error(&status),
    };
    let rest = stream::unfold(Some((responses, route)), |open| async move {
        let (mut responses, route) = open?;
        match responses.next_line(&route).await {
            Ok(line) => Some((line?, Some((responses, route)))),
            Err(status) => Some((reply::error_line(&status), None)),
        }
    });
    let lines = stream::iter([first]).chain(rest);
    let frames = lines.map(|line| Ok::<_, Status>(Frame::data(line)));
    Reply::success(Body::new(StreamBody::new(frames)))
}
