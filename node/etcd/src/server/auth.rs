//! The Auth service, without the node's type, which the dispatcher need not know.

use std::sync::Arc;

use standby_interface::Replication;
use tower::Service as _;

use super::boxed::BoxedHandler;
use crate::limits::AUTH_REQUEST_BYTES_MAX;
use crate::pb::etcdserverpb::auth_server::AuthServer;
use crate::services::auth::AuthService;
use crate::services::node::Node;
use crate::state::Outcome;

/// etcdserverpb.Auth
#[derive(Clone)]
pub struct AuthHandler(pub(super) BoxedHandler);

impl AuthHandler {
    /// Creates the service for `node`.
    pub fn new<R: Replication<Outcome>>(node: &Node<R>) -> Self {
        let server = AuthServer::new(AuthService::new(node.clone()))
            .max_decoding_message_size(AUTH_REQUEST_BYTES_MAX);
        Self(Arc::new(move |request| server.clone().call(request)))
    }
}
