//! The Auth calls that clients make without being asked to. They report that authentication is off,
//! so a client with a user and password continues without them, as it does with etcd.

use std::convert::Infallible;
use std::sync::Arc;

use hyper::body::Incoming;
use standby_interface::Replication;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use super::node::Node;
use super::watch::HeaderSource;
use crate::codec::SmallBuffers;
use crate::error::EtcdError;
use crate::pb::etcdserverpb::{AuthStatusRequest, AuthStatusResponse};
use crate::state::Outcome;

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
const AUTH_STATUS: &str = "/etcdserverpb.Auth/AuthStatus";
/// The revision of etcd's auth store before any change.
const FIRST_AUTH_REVISION: u64 = 1;

/// The supported part of etcdserverpb.Auth.
#[derive(Clone)]
pub struct AuthService {
    header: HeaderSource,
}

impl AuthService {
    /// Creates the service for `node`.
    pub fn new<R: Replication<Outcome>>(node: Node<R>) -> Self {
        Self {
            header: Arc::new(move || node.current_header()),
        }
    }

    pub(crate) fn serves(path: &str) -> bool {
        matches!(path, AUTHENTICATE | AUTH_STATUS)
    }

    /// Answers a request whose path it [`serves`](Self::serves).
    pub(crate) async fn call(
        self,
        request: http::Request<Incoming>,
    ) -> Result<http::Response<Body>, Infallible> {
        let refuses = request.uri().path() == AUTHENTICATE;
        let status = AuthStatusResponse {
            header: Some((self.header)()),
            enabled: false,
            auth_revision: FIRST_AUTH_REVISION,
        };
        // Either request is read to its end, and decodes as this one, which has no fields.
        let answer = tower::service_fn(move |_: Request<AuthStatusRequest>| {
            std::future::ready(if refuses {
                Err(Status::from(EtcdError::AuthNotEnabled))
            } else {
                Ok(Response::new(status))
            })
        });
        let codec = SmallBuffers::<AuthStatusResponse, AuthStatusRequest>::default();
        Ok(Grpc::new(codec).unary(answer, request).await)
    }
}
