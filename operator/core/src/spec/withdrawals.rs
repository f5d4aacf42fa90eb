//! Reads from a resource what takes access away. That applies even if the spec is invalid, because the
//! author of the edit relies on it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use standby_api::{Interface, StandbyCluster, StandbyClusterSpec, names};

use super::requests::Requests;
use super::services;
use super::users::Users;
use super::validated::ValidatedCluster;

/// So many characters of a request to rotate a certificate count.
const REQUEST_LENGTH_MAX: usize = 128;

/// The users of the latest spec, whether or not that is valid.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Declarations {
    /// Each user, with its requests for a new certificate.
    pub users: BTreeMap<String, Rotation>,
    /// The most that users may keep. `None` if the list is too large to push.
    pub limit: Option<Arc<Users>>,
    /// Whether the whole spec is valid, so that users may also gain access.
    pub is_spec_valid: bool,
    /// The first name in a request for a new certificate that is no user's.
    pub unknown_rotation: Option<String>,
}

/// The two ways to ask for a new certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The user's `certificateVersion`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// The value of the user's annotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

impl Rotation {
    /// Whether either value is new. A removal asks for nothing, because a rollback of the CRD or a tool
    /// that applies the manifest can cause it.
    pub(crate) fn is_requested_since(&self, before: &Self) -> bool {
        (self.version.is_some() && self.version != before.version)
            || (self.request.is_some() && self.request != before.request)
    }
}

impl Declarations {
    fn read(resource: &StandbyCluster, is_spec_valid: bool) -> Self {
        let annotations = resource.metadata.annotations.iter().flatten();
        let requests = annotations.filter_map(|(key, value)| {
            let user = key.strip_prefix(names::ANNOTATION_PREFIX_ROTATE)?;
            let value: String = value.trim().chars().take(REQUEST_LENGTH_MAX).collect();
            (!value.is_empty()).then_some((user, value))
        });
        let mut requests = BTreeMap::from_iter(requests);
        let mut list = resource.spec.etcd.users.clone().unwrap_or_default();
        let mut users = BTreeMap::new();
        for user in &mut list {
            let rotation = Rotation {
                version: user.certificate_version,
                request: requests.remove(user.name.as_str()),
            };
            users.insert(user.name.clone(), rotation);
            // The author of /shop/* does not mean to take /shop/ away.
            for prefix in user.read.iter_mut().chain(&mut user.read_write) {
                prefix.truncate(prefix.find('*').unwrap_or(prefix.len()));
            }
        }
        Self {
            users,
            limit: Users::of(&list).ok().map(Arc::new),
            is_spec_valid,
            unknown_rotation: requests.into_keys().next().map(str::to_owned),
        }
    }
}

impl ValidatedCluster {
    /// Takes over the revocation, the removals and the rotations that `resource` asks for.
    pub(crate) fn read_withdrawals(&mut self, resource: &StandbyCluster, is_spec_valid: bool) {
        self.read_revocation(resource);
        let has_users = self.interface == Interface::Etcd;
        self.declarations =
            has_users.then(|| Arc::new(Declarations::read(resource, is_spec_valid)));
        if !is_spec_valid {
            self.narrow_network(&resource.spec);
        }
    }

    /// Takes over the request to revoke all certificates, which needs only the metadata of `resource`.
    pub(crate) fn read_revocation(&mut self, resource: &StandbyCluster) {
        let requests = resource.metadata.annotations.as_ref().map(Requests::read);
        self.certificates.revocation = requests.and_then(|all| all.revoke_certificates);
    }

    /// Drops the sites that `spec` lacks, and takes its sources of clients if they lack one.
    fn narrow_network(&mut self, spec: &StandbyClusterSpec) {
        if let Some(feed) = &mut self.sites.feed {
            let listed = || spec.feed.iter().flat_map(|feed| &feed.sites);
            (feed.sites).retain(|site| listed().any(|listed| listed.name == site.name));
        }
        let mut errors = Vec::new();
        services::check_sources(spec, &mut errors);
        if !spec.network_policy.enabled || !errors.is_empty() {
            return;
        }
        let (policy, sources) = (self.network_policy.clone(), self.client_sources());
        let edited = self.network_policy.get_or_insert_default();
        (edited.clients_from).clone_from(&spec.network_policy.clients_from);
        if !drops_source(&sources, &self.client_sources()) {
            self.network_policy = policy;
        }
        for group in &mut self.groups {
            group.network_policy.clone_from(&self.network_policy);
        }
    }
}

/// Whether `new` lacks a source of `old`. An empty list admits all.
pub(crate) fn drops_source<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    !new.is_empty() && (old.is_empty() || old.iter().any(|source| !new.contains(source)))
}
