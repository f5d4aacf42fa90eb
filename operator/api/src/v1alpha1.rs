//! Every type of the API version `standby.dev/v1alpha1`.
//!
//! The types that grow are `#[non_exhaustive]`: start from `new` or `default`, and assign fields.
//!
//! ```
//! use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
//! use standby_api::v1alpha1::{Backup, StandbyCluster, StandbyClusterSpec, Storage, Store};
//!
//! let mut spec = StandbyClusterSpec::new(Storage::new(Quantity("10Gi".into())));
//! let store = Store::with_credentials("s3://backups/standby", "s3");
//! spec.backup = Some(Box::new(Backup::new(store)));
//! let cluster = StandbyCluster::new("db", spec);
//! assert_eq!(cluster.spec.instances, 3);
//! ```

mod cluster;
pub mod reasons;
mod rollout;
mod scrub;
mod status;

pub use self::cluster::{Failover, StandbyCluster, StandbyClusterSpec, Storage};
pub use self::rollout::{HealthyPodSpec, RolloutStatus, UpgradeState, UpgradeStatus};
pub use self::scrub::{Scrub, ScrubStatus};
pub use self::status::{CommittedStatus, NodeStatus, StandbyClusterStatus};
pub use crate::backup::{
    Addressing, Backup, BackupStatus, BaseBackup, BaseSchedule, Bootstrap, Checksum, EtcdSnapshot,
    OnCreate, RestorableRange, Restore, RestoreFallback, RestoreTarget, Revisions, Store,
    StoreVolume, Verification, VerifySchedule, WorkloadIdentity,
};
pub use crate::cluster::{
    Client, ClientCaSecret, Deletion, Detection, Durability, EtcdAuth, EtcdOptions, FailoverLimit,
    FailoverMode, ImagePullPolicy, Interface, Maintenance, MaintenanceWindow, NetworkPolicyOptions,
    NetworkSource, PasswordSecret, PodMetadata, Preference, Reads, Relay, RelayFallback, RelayMode,
    Resources, ServerSecret, ServiceOptions, ServiceTemplate, ServiceType, Tls,
};
pub use crate::group::{GroupNodeStatus, GroupStatus, GroupStorage, Promotion, ReplicaGroup};
pub use crate::migration::{EtcdSource, MirrorPhase, MirrorStatus};
pub use crate::placement::{Placement, Spread, SpreadPolicy};
pub use crate::site::{Feed, FeedSite, FeedSiteStatus, ReplicaOf, SiteRole, SiteStatus};
pub use crate::status::{
    DataLoss, FailoverStatus, FailoverSteps, NextStep, NodeRole, OptionStatus, OrderOutcome,
    OrderStatus,
};
pub use crate::view::{Closed, Consent, ConsentKind, StandbyView, StandbyViewSpec};
pub use crate::zeo::{ZeoEncoding, ZeoOptions, ZeoPack, ZeoRecovery};
