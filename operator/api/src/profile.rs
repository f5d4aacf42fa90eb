//! What differs between interfaces outside the node: ports, addresses, advice and client
//! configuration. The operator and the plugin read a [`Profile`] and never match on the interface.

mod zeo;

use serde::Serialize;

use crate::cluster::{Client, Interface, StandbyCluster};

/// The properties of one interface.
#[derive(Debug)]
pub struct Profile {
    /// The value of the node's `--interface` flag.
    pub name: &'static str,
    /// The port of the read-write Service.
    pub read_write_port: u16,
    /// The port of the read Services, if nodes have a separate one for read-only clients.
    pub read_only_port: Option<u16>,
    /// The nodes' port that serves every request in any role, if followers can forward.
    pub forwarding_port: Option<u16>,
    /// Whether a former primary forwards requests to its successor's read-write port.
    pub forwards_requests: bool,
    /// What the administrator can do about a full disk.
    pub disk_full_advice: Option<&'static str>,
    /// What the administrator can do when the quota is reached, or `None` if there is no quota.
    pub quota_advice: Option<&'static str>,
    plaintext_scheme: &'static str,
    tls_scheme: &'static str,
    snippets: fn(&StandbyCluster) -> Vec<Snippet>,
}

const ETCD: Profile = Profile {
    name: "etcd",
    read_write_port: standby_core::route::ETCD_PORT,
    read_only_port: None,
    forwarding_port: Some(standby_core::route::HA_PORT),
    forwards_requests: true,
    disk_full_advice: Some(
        "raise spec.storage.size, or, if 8 MiB are still free, delete unneeded keys, then compact",
    ),
    quota_advice: Some("raise spec.etcd.quota, or delete unneeded keys, then compact"),
    plaintext_scheme: "http",
    tls_scheme: "https",
    snippets: |_| Vec::new(),
};

const ZEO: Profile = Profile {
    name: "zeo",
    read_write_port: standby_core::route::ZEO_READ_WRITE_PORT,
    // Replicas refuse connections on the read-write port: a client that is told "read-only" there
    // may never try that address again.
    read_only_port: Some(standby_core::route::ZEO_READ_ONLY_PORT),
    forwarding_port: None,
    forwards_requests: false,
    disk_full_advice: Some("raise spec.storage.size, or pack the database"),
    quota_advice: None,
    plaintext_scheme: zeo::SCHEME,
    tls_scheme: zeo::SCHEME,
    snippets: zeo::snippets,
};

/// Client configuration for one cluster, ready to paste.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Snippet {
    /// The configuration language, such as `ZConfig`.
    pub format: &'static str,
    /// Whether the client may only read.
    pub read_only: bool,
    /// What the user must do for the snippet to work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The configuration.
    pub text: String,
}

impl Interface {
    /// Every interface.
    pub const ALL: &[Self] = &[Self::Etcd, Self::Zeo];

    /// The properties of this interface.
    #[must_use]
    pub const fn profile(self) -> &'static Profile {
        match self {
            Self::Etcd => &ETCD,
            Self::Zeo => &ZEO,
        }
    }
}

impl Profile {
    /// The URL of the server at `address`, which is `host:port`.
    #[must_use]
    pub fn url(&self, tls: Client, address: &str) -> String {
        let scheme = match tls {
            Client::Mutual | Client::ServerOnly => self.tls_scheme,
            Client::Disabled => self.plaintext_scheme,
        };
        format!("{scheme}://{address}")
    }

    /// Configuration for the clients of `cluster`. Empty if an address is all they need.
    #[must_use]
    pub fn client_snippets(&self, cluster: &StandbyCluster) -> Vec<Snippet> {
        (self.snippets)(cluster)
    }
}
