//! The planner's inputs and outputs as plain data. Timestamps of type `Micros` are on the
//! operator's monotonic clock.

mod action;
mod backup;
mod balance;
mod cluster;
mod event;
mod feed;
mod kubernetes;
mod mirror;
mod moment;
mod numbers;
mod observation;
mod phase;
mod precondition;
mod pressure;
pub(crate) mod problem;
mod relay;
mod report;
mod scrub_report;
mod slow_node;
mod start;

pub use action::{Action, Deferred, PlannedAction, Replacement};
pub use backup::{ArchiveReport, ArchivedBase, ArchivedRange, BackupFacts, Catalog, Exit, TaskPod};
pub use balance::{BalanceFacts, Rebalancing, RoleCount};
pub use cluster::{ClusterFacts, DesiredResources, GroupFacts, GroupName, Limits, cluster_facts};
pub use event::Event;
pub use feed::{FeedReport, FeedState, SiteSubscriber, Subscription, Superseded};
pub use kubernetes::{Container, HeldByFinalizers, HostFacts, PodFacts, PvcFacts};
pub use mirror::{MirrorAnswer, MirrorConfig, MirrorGoal, MirrorReport};
pub use moment::Moment;
pub(crate) use numbers::{saturating_i32, saturating_i64};
pub(crate) use observation::join_names;
pub use observation::{Colocation, NodeFacts, Observation, Recorded, Stream, role_in};
pub use phase::PhaseExt;
pub use precondition::{Precondition, Recovery, SitePromotion, check_record};
pub use pressure::{CpuPressure, LinkLoss, MtuProbes, Pressure};
pub use problem::{Aspect, Problem};
pub use relay::{HostWithoutRelay, RelayAbsence, RelayFacts, RelayHosts};
pub use report::{
    LinkState, NodeReport, NodeRole, Peer, PrimaryLink, StorageReport, UsersReport, WriteStall,
};
pub use scrub_report::{KvHash, ScrubFinding, ScrubPass, ScrubReport};
pub use slow_node::{Shortage, SlowNode};
pub use start::{BootstrapRequest, Offer, Source, Start, StartFacts, StartVerdict};
