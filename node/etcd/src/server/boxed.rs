//! A service as a boxed closure. It hides the node's type, so that the dispatcher needs no type
//! parameter for the service.

use std::convert::Infallible;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;

pub(super) type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

pub(super) type BoxedHandler = Arc<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>;
