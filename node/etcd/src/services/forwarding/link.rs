//! One shared HTTP/2 connection to the primary's client port, opened on demand.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::Uri;
use http::uri::PathAndQuery;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use prost::Message;
use standby_core::NodeId;
use standby_interface::Host;
use tokio::sync::Mutex;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Request, Status};
use tower::Service;

use crate::codec::SmallBuffers;
use crate::server::{Peer, connect_to_node};

pub(crate) struct PrimaryLink {
    host: Arc<dyn Host>,
    current: Mutex<Option<(NodeId, SendRequest<Body>)>>,
}

impl PrimaryLink {
    pub fn new(host: Arc<dyn Host>) -> Self {
        let current = Mutex::default();
        Self { host, current }
    }

    /// Sends the request's messages in one call, and returns the responses up to the first error.
    /// On the wire, a unary call is such a call with one message. The caller applies the timeout.
    pub async fn call<Q, A>(
        &self,
        primary: &NodeId,
        path: &'static str,
        request: Request<Vec<Q>>,
    ) -> Result<Vec<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let connection = Connection(self.connection(primary).await?);
        let mut grpc = Grpc::with_origin(connection, Uri::from_static("http://primary"))
            .max_decoding_message_size(usize::MAX);
        let path = PathAndQuery::from_static(path);
        let codec = SmallBuffers::default();
        let called = grpc.streaming(request.map(tokio_stream::iter), path, codec);
        let mut stream = called.await?.into_inner();
        let mut responses = Vec::new();
        loop {
            match stream.message().await {
                Ok(Some(response)) => responses.push(response),
                _ if !responses.is_empty() => return Ok(responses),
                Ok(None) => return Err(Status::internal("standby: the call has no result")),
                Err(status) => return Err(status),
            }
        }
    }

    async fn connection(&self, primary: &NodeId) -> Result<SendRequest<Body>, Status> {
        let mut current = self.current.lock().await;
        if let Some((node, requests)) = &*current
            && node == primary
            && !requests.is_closed()
        {
            return Ok(requests.clone());
        }
        let unreachable = |error: String| Status::unavailable(format!("{primary}: {error}"));
        let stream = self.host.connect(primary).await;
        let stream = stream.map_err(|error| unreachable(error.to_string()))?;
        let connected = connect_to_node(stream).await;
        let (requests, _) = connected.map_err(|error| unreachable(error.to_string()))?;
        *current = Some((primary.clone(), requests.clone()));
        Ok(requests)
    }
}

/// Sends requests with the identity of their client's certificate.
struct Connection(SendRequest<Body>);

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        Peer::forward(&mut request);
        Box::pin(self.0.send_request(request))
    }
}
