//! The objects of one replica group, apart from its pods and PVCs.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use standby_api::Metadata;

use super::endpoint_slice::{self, Family, Target};
use super::service::{self, Access};
use super::{network_policy, pdb};
use crate::spec::validate::ValidatedCluster;

/// What must exist for a group. An object that is `None` must not.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupObjects {
    /// `NAME-GROUP-ro`.
    pub service: Service,
    /// The endpoints of `service`, one slice for each address family.
    pub slices: Vec<EndpointSlice>,
    /// `Candidate` groups have none: a pod that two budgets select cannot be evicted.
    pub budget: Option<PodDisruptionBudget>,
    /// `Candidate` groups have none: the cluster's policy covers them.
    pub policy: Option<NetworkPolicy>,
    /// What all of them get when they are written.
    pub inherited: Metadata,
}

/// Builds the objects of `group`, whose Service routes to `serving`.
#[must_use]
pub fn group_objects(
    group: &ValidatedCluster,
    families: &[Family],
    serving: &[Target],
    min_available: Option<usize>,
) -> GroupObjects {
    let slice = |family: &Family| endpoint_slice::group(group, *family, serving);
    GroupObjects {
        service: service::service(group, Access::ReadOnly),
        slices: families.iter().map(slice).collect(),
        budget: min_available.map(|pods| pdb::pod_disruption_budget(group, pods)),
        policy: network_policy::network_policy(group).filter(|_| group.never_promoted),
        inherited: group.inherited.clone(),
    }
}
