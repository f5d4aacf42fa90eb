//! Standby's custom resources: `StandbyCluster`, written by users, and `StandbyView`, written only
//! by the operator.
//!
//! The crate has the types, their schemas and their CEL validation rules, and no Kubernetes client.
//! It is internal: the API is the manifests in `crds/`, which [`crds`] generates.
//!
//! A struct's `#[serde(default = "…")]` names the struct, because `KubeSchema` copies that attribute to
//! structs of its own, which lack `Default`.

#![forbid(unsafe_code)]

#[macro_use]
pub mod reasons;

pub mod access;
pub mod addresses;
pub mod backup;
mod cluster;
pub mod crds;
mod group;
pub mod migration;
pub mod names;
pub mod orders;
mod placement;
pub mod profile;
pub mod quantity;
mod reference;
mod schemas;
mod scrub;
pub mod site;
mod status;
mod view;
mod zeo;

pub use cluster::{
    Client, ClientCaSecret, Deletion, Detection, Durability, EtcdAuth, EtcdOptions, EtcdUser,
    Failover, FailoverLimit, FailoverMode, ImagePullPolicy, Interface, Maintenance,
    MaintenanceWindow, Metadata, NetworkPolicyOptions, NetworkSource, PasswordSecret, Preference,
    Reads, Relay, RelayFallback, RelayMode, Resources, ServerSecret, ServiceOptions,
    ServiceTemplate, ServiceType, StandbyCluster, StandbyClusterSpec, Storage, Tls, UserSecret,
};
pub use group::{GroupNodeStatus, GroupStatus, GroupStorage, Promotion, ReplicaGroup};
pub use placement::{Placement, Spread, SpreadPolicy};
pub use scrub::{Scrub, ScrubStatus};
pub use status::{
    CommittedStatus, DataLoss, FailoverStatus, FailoverSteps, HealthyPodSpec, NextStep, NodeRole,
    NodeStatus, OptionStatus, OrderOutcome, OrderStatus, RolloutStatus, StandbyClusterStatus,
    UpgradeState, UpgradeStatus, UserStatus,
};
pub use view::{
    ChangeError, Closed, Consent, ConsentKind, SpecError, StandbyView, StandbyViewSpec,
    check_change,
};
pub use zeo::{ZeoEncoding, ZeoOptions, ZeoPack, ZeoRecovery};
