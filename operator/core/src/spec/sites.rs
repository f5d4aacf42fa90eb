//! A cluster's part in replication between sites: `spec.feed`, `spec.replicaOf`, and its role.

use std::net::IpAddr;

use standby_api::StandbyClusterSpec;
use standby_api::site::{self, Feed, FeedSite, ReplicaOf};
use standby_core::{Epoch, Position, View};

use super::invalid::Invalid;

/// The validated settings for other sites, and the role that the view object implies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sites {
    /// The feed for other sites.
    pub feed: Option<Feed>,
    /// The site to follow while this one is a replica.
    pub replica_of: Option<ReplicaOf>,
    /// Not part of the spec: an edit must never create a second writable site.
    pub role: Role,
}

/// Whether a site may accept writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It has an open view, or may create or recover one.
    #[default]
    Home,
    /// All its nodes are never promoted (V12). It has a closing view if it was the home before.
    Replica(Option<Box<Closure>>),
}

/// The view that ended a site's time as the home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closure {
    /// The closing view. No node ever adopts it.
    pub view: View,
    /// The site that takes over.
    pub site: String,
    /// The epoch of that site's forced promotion, or `None` if this site was demoted.
    pub superseded_by: Option<Epoch>,
    /// The last committed entry.
    pub last: Position,
}

impl Sites {
    /// Whether the cluster has anything to do with other sites.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.feed.is_some() || self.replica_of.is_some() || self.is_replica()
    }

    /// Whether the cluster is a replica cluster.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.role != Role::Home
    }

    /// The closing view, if the recorded view is one.
    #[must_use]
    pub fn closure(&self) -> Option<&Closure> {
        match &self.role {
            Role::Home => None,
            Role::Replica(closure) => closure.as_deref(),
        }
    }

    /// This site's name in the feed of the site that it follows.
    pub(crate) fn own_name(&self) -> Option<&str> {
        Some(&self.replica_of.as_ref()?.site)
    }

    /// The sites that may subscribe to the feed.
    #[must_use]
    pub fn listed(&self) -> &[FeedSite] {
        self.feed.as_ref().map_or(&[], |feed| &feed.sites)
    }

    /// The listed site with this name.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&FeedSite> {
        self.listed().iter().find(|site| site.name == name)
    }
}

/// Checks what the schema cannot, or what an older one did not.
pub(super) fn check(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) {
    let mut expect = |is_valid: bool, field, expected, given: &String| {
        if !is_valid {
            errors.push(Invalid::form(field, expected, given));
        }
    };
    if let Some(feed) = &spec.feed {
        for block in &feed.from {
            let expected = "a CIDR block, such as 10.1.0.0/16";
            expect(is_cidr(block), "spec.feed.from", expected, block);
        }
        for FeedSite { name, .. } in &feed.sites {
            let expected = "at most 15 of a-z, 0-9 and -, starting with a letter";
            expect(
                site::is_site_name(name),
                "spec.feed.sites.name",
                expected,
                name,
            );
        }
    }
    for endpoint in spec
        .replica_of
        .iter()
        .flat_map(|upstream| &upstream.endpoints)
    {
        let field = "spec.replicaOf.endpoints";
        expect(site::is_endpoint(endpoint), field, "HOST:PORT", endpoint);
    }
}

pub(super) fn is_cidr(text: &str) -> bool {
    network(text).is_some()
}

/// The CIDR block `text` without host bits, which `ip addr` prints and Kubernetes 1.36 refuses.
pub(crate) fn network(text: &str) -> Option<String> {
    let (address, length) = text.split_once('/')?;
    let length: u32 = length.parse().ok()?;
    let first = match address.parse().ok()? {
        IpAddr::V4(address) => {
            let mask = u32::MAX.unbounded_shl(u32::BITS.checked_sub(length)?);
            IpAddr::V4((address.to_bits() & mask).into())
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.unbounded_shl(u128::BITS.checked_sub(length)?);
            IpAddr::V6((address.to_bits() & mask).into())
        }
    };
    Some(format!("{first}/{length}"))
}
