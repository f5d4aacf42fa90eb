//! Standby's custom resources: `StandbyCluster`, written by users, and `StandbyView`, written only
//! by the operator.
//!
//! Import them from [`v1alpha1`]. The other paths keep the types of 0.1.0 as they were released.
//!
//! The crate contains the types, their schemas and their CEL validation rules, and no Kubernetes
//! client. [`crds()`] generates the manifests in `crds/`, which are also the source of the API
//! reference.
//!
//! `examples/create_cluster.rs` creates a cluster with `kube`, and waits until it is Ready.

#![forbid(unsafe_code)]

#[macro_use]
pub mod reasons;

pub mod addresses;
pub mod backup;
pub mod cluster;
pub mod crds;
pub mod group;
pub mod migration;
pub mod names;
pub mod orders;
pub mod placement;
pub mod profile;
#[doc(hidden)]
pub mod quantity;
mod reference;
mod schemas;
pub mod site;
pub mod status;
pub mod v1alpha1;
pub mod view;
pub mod zeo;

#[allow(deprecated, reason = "released paths")]
pub use cluster::{
    Client, ClientCaSecret, Deletion, Detection, Durability, EtcdAuth, EtcdOptions, Failover,
    FailoverLimit, FailoverMode, ImagePullPolicy, Interface, Maintenance, MaintenanceWindow,
    NetworkPolicyOptions, NetworkSource, PasswordSecret, PodMetadata, Preference, Reads, Relay,
    Resources, ServerSecret, ServiceOptions, ServiceTemplate, ServiceType, StandbyCluster,
    StandbyClusterSpec, Storage, Tls,
};
pub use crds::crds;
pub use group::{GroupNodeStatus, GroupStatus, GroupStorage, Promotion, ReplicaGroup};
pub use placement::{Placement, Spread, SpreadPolicy};
#[allow(deprecated, reason = "released paths")]
pub use status::{
    DataLoss, FailoverStatus, FailoverSteps, NextStep, NodeRole, NodeStatus, OptionStatus,
    OrderOutcome, OrderStatus, StandbyClusterStatus,
};
pub use view::{
    ChangeError, Consent, ConsentKind, SpecError, StandbyView, StandbyViewSpec, check_change,
};
pub use zeo::{ZeoEncoding, ZeoOptions, ZeoPack, ZeoRecovery};
