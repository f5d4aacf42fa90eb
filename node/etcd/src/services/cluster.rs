//! The Cluster service. It only lists members, because the operator manages membership.

use standby_interface::MemberInfo;
use tonic::{Request, Response, Status};

use super::node::{Node, unsupported};
use crate::pb::etcdserverpb::cluster_server::Cluster;
use crate::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use crate::server::Dialed;

/// etcdserverpb.Cluster
pub struct ClusterService {
    node: Node,
}

impl ClusterService {
    /// Creates the service for `node`.
    pub fn new(node: Node) -> Self {
        Self { node }
    }
}

/// Clients sync their endpoints from the members that are not learners. On the client port, that is
/// only the primary, with the URL that follows it. On the HA port, it is every node with an HA port.
/// Those members have the address that the client has `dialed`, where that is better.
fn member(node: &Node, info: MemberInfo, dialed: impl Fn(&str) -> Option<String>) -> Member {
    let id = node.member_id_of(&info.name);
    let MemberInfo {
        name,
        primary,
        peer_url,
        client_url,
        ha_url,
        ..
    } = info;
    let (client_url, is_learner) = if node.forwards() && !ha_url.is_empty() {
        (ha_url, false)
    } else {
        (client_url, !primary)
    };
    let own_urls = dialed(&client_url).filter(|_| !is_learner);
    let urls = |list: &str| list.split_terminator(',').map(str::to_owned).collect();
    Member {
        id,
        name,
        peer_ur_ls: urls(&peer_url),
        client_ur_ls: urls(&own_urls.unwrap_or(client_url)),
        is_learner,
    }
}

const BY_OPERATOR: &str = "the operator manages members; to add or remove nodes, set spec.instances \
    of the StandbyCluster, for example with `kubectl scale sbc/NAME --replicas=3`";

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        let dialed = request.extensions().get::<Dialed>().cloned();
        let (_, request) = self.node.require_user(request).await?;
        if request.linearizable {
            self.node.check_primary()?;
            self.node.barrier().await?;
        }
        let members = self.node.replication().status().members;
        let own_urls = |advertised: &str| dialed.as_ref()?.urls(&members, advertised);
        let members = members
            .iter()
            .map(|info| member(&self.node, info.clone(), own_urls))
            .collect();
        let header = Some(self.node.current_header());
        Ok(Response::new(MemberListResponse { header, members }))
    }

    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        self.node.require_admin(request).await?;
        Err(unsupported("MemberAdd", BY_OPERATOR))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.node.require_admin(request).await?;
        Err(unsupported("MemberRemove", BY_OPERATOR))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.node.require_admin(request).await?;
        Err(unsupported("MemberUpdate", BY_OPERATOR))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.node.require_admin(request).await?;
        Err(unsupported("MemberPromote", BY_OPERATOR))
    }
}
