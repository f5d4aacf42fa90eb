//! On the HA port, delays a new watch stream that would be refused only because a failover is in
//! progress, or because this node has not applied what its token depends on.

use standby_interface::{Replication, Role};
use tonic::body::Body;
use tonic::{Request, Status, Streaming};

use crate::pb::etcdserverpb::WatchRequest;
use crate::services::guard::Credentials;
use crate::services::node::{Node, wants_leader};
use crate::services::watch::WatchService;
use crate::state::Outcome;

/// etcdserverpb.Watch
pub(crate) struct WatchGate<R> {
    pub node: Node<R>,
    pub service: WatchService,
}

impl<R: Replication<Outcome>> WatchGate<R> {
    /// Like [`WatchService::watch`].
    pub(crate) async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Body, Status> {
        let Some(forwarding) = self.node.forwarding() else {
            return self.service.watch(request).await;
        };
        let (metadata, extensions, messages) = request.into_parts();
        let copy = Request::from_parts(metadata.clone(), extensions.clone(), ());
        let (who, ()) = Credentials::split(copy);
        // This catches up if the token is refused. The service refuses each watch, as etcd does.
        let _ = self.node.authorize(&who, |_| Ok(())).await;
        if wants_leader(&metadata) {
            let mut role = self.node.replication().role();
            let known =
                role.wait_for(|info| info.primary_alive || info.role == Role::PrimaryWaiting);
            tokio::select! {
                _ = known => {}
                () = forwarding.leader_lost() => {}
            }
        }
        let request = Request::from_parts(metadata, extensions, messages);
        self.service.watch(request).await
    }
}
