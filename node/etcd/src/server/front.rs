//! The first step of a request: keeps it to what its port serves, and converts JSON and gzip, so
//! that the services see only plain gRPC.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use http::{Method, Request, Response, Version};
use tonic::body::Body;
use tower::Service;

use super::dispatch::is_grpc;
use super::endpoint::Traffic;
use super::{Handler, MessageLimits, gzip};
use crate::call::Call;
use crate::gateway::Gateway;
use crate::http::{HttpApi, not_found};
use crate::services::diagnosis;

/// What all ports share.
pub(super) struct Conversions {
    pub(super) gateway: Option<Gateway>,
    pub(super) limits: MessageLimits,
}

/// The service of one port. Cheap to clone.
#[derive(Clone)]
pub(super) struct Front<S> {
    pub(super) services: S,
    pub(super) conversions: Arc<Conversions>,
    pub(super) traffic: Traffic,
}

impl<S: Handler> Service<Request<Body>> for Front<S> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.method() != Method::HEAD || request.version() != Version::HTTP_2 {
            return self.route(request);
        }
        // The library leaves out the body only in HTTP/1.
        let response = self.route(request);
        Either::Right(Box::pin(async {
            Ok(response.await?.map(|_| Body::empty()))
        }))
    }
}

impl<S: Handler> Front<S> {
    fn route(&mut self, request: Request<Body>) -> <Self as Service<Request<Body>>>::Future {
        let path = request.uri().path();
        let is_json = Gateway::serves(path);
        let is_served = match self.traffic {
            Traffic::All => true,
            Traffic::Grpc => !is_json && is_grpc(&request),
            Traffic::Http => is_json || HttpApi::serves(path) || diagnosis::serves(path),
            Traffic::Metrics => HttpApi::serves(path),
        };
        if !is_served {
            return Either::Right(ready(Ok(not_found())).boxed());
        }
        if !is_json && !gzip::is_used(request.headers()) {
            return Either::Left(self.services.call(request));
        }
        if let Some(call) = request.extensions().get::<Call>() {
            call.set_converted();
        }
        let services = self.services.clone();
        let conversions = Arc::clone(&self.conversions);
        Either::Right(Box::pin(async move {
            Ok(match &conversions.gateway {
                _ if !is_json => gzip::call(services, request, conversions.limits.clone()).await,
                Some(gateway) => gateway.handle(request, services).await,
                None => not_found(),
            })
        }))
    }
}
