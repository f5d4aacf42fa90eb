//! The Lock and Election services, without the node's type, which the dispatcher need not know.

use std::sync::Arc;

use standby_interface::Replication;
use tower::Service as _;

use super::boxed::BoxedHandler;
use crate::pb::v3electionpb::election_server::ElectionServer;
use crate::pb::v3lockpb::lock_server::LockServer;
use crate::services::election::ElectionService;
use crate::services::lock::LockService;
use crate::services::node::Node;
use crate::state::Outcome;
use crate::watch::WatchHub;

/// v3lockpb.Lock and v3electionpb.Election
#[derive(Clone)]
pub struct ConcurrencyServices {
    pub(super) lock: BoxedHandler,
    pub(super) election: BoxedHandler,
}

impl ConcurrencyServices {
    /// Creates the services for `node`. `hub` must be the event sink of the same state.
    pub fn new<R: Replication<Outcome>>(node: &Node<R>, hub: &WatchHub) -> Self {
        let max_bytes = node.limits().bytes + crate::limits::GRPC_OVERHEAD_BYTES;
        let lock = LockServer::new(LockService::new(node.clone(), hub.clone()))
            .max_decoding_message_size(max_bytes);
        let election = ElectionServer::new(ElectionService::new(node.clone(), hub.clone()))
            .max_decoding_message_size(max_bytes);
        Self {
            lock: Arc::new(move |request| lock.clone().call(request)),
            election: Arc::new(move |request| election.clone().call(request)),
        }
    }
}
