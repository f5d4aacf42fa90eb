//! The `StandbyCluster` resource, and the parts of its spec.

#![allow(
    clippy::doc_markdown,
    reason = "kubectl explain shows these comments as plain text"
)]

mod etcd;
mod failover;
mod network;
mod pods;
mod spec;
mod tls;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::etcd::{EtcdAuth, EtcdOptions, EtcdUser, PasswordSecret, UserSecret};
pub use self::failover::{
    Detection, Failover, FailoverLimit, FailoverMode, Maintenance, MaintenanceWindow, Preference,
};
pub use self::network::{
    NetworkPolicyOptions, NetworkSource, Relay, RelayFallback, RelayMode, ServiceOptions,
    ServiceTemplate, ServiceType,
};
pub use self::pods::{Deletion, ImagePullPolicy, Metadata, Resources};
pub use self::spec::{StandbyCluster, StandbyClusterSpec, Storage};
pub use self::tls::{Client, ClientCaSecret, ServerSecret, Tls};

/// The client protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Interface {
    /// etcd v3.
    #[default]
    Etcd,
    /// ZEO protocol 5.
    Zeo,
}

/// What happens to writes when there is no synchronous standby (V7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Durability {
    /// Writes wait until another node is in sync.
    #[default]
    Strict,
    /// The primary may acknowledge writes alone; automatic failover is off while it does.
    Available,
}

/// How the primary verifies its role before a linearizable read (V5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Reads {
    /// With a read lease.
    Leased,
    /// With a round trip to the synchronous standby for every read.
    #[default]
    Confirmed,
}
