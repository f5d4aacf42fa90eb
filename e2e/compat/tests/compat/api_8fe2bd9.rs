//! A program written against `standby-api` of 8fe2bd9, with a complete literal of every exhaustive
//! struct and a complete match of every exhaustive enum. It must compile unchanged: never edit it.

#![allow(deprecated, reason = "the released paths are the subject")]

use kube::{CustomResourceExt, ResourceExt};
use standby_api::{backup, cluster, group, placement, reasons, site, status, view, zeo};

macro_rules! literals {
    ($($module:ident::$name:ident { $($field:ident)+ })+) => {$(
        const _: fn($module::$name) -> $module::$name =
            |$module::$name { $($field),+ }| $module::$name { $($field),+ };
    )+};
}

macro_rules! matches_all {
    ($($module:ident::$name:ident { $($variant:ident $(($($tuple:tt)*))? $({$($fields:tt)*})?)+ })+) => {$(
        const _: fn(&$module::$name) = |value| match value {
            $($module::$name::$variant $(($($tuple)*))? $({$($fields)*})?)|+ => {}
        };
    )+};
}

literals! {
    backup::BackupStatus { cluster_id restorable bases archived_index lag_ms stored_bytes last_base
        base_due_since last_verified verification_due_since verification }
    backup::RestorableRange { history from until }
    backup::BaseBackup { name history time revision tid bytes verified }
    backup::Verification { due time succeeded message }
    cluster::StandbyClusterSpec { interface instances durability reads failover maintenance hibernated storage
        resources tls placement replica_groups feed replica_of services relay backup bootstrap network_policy
        image image_pull_policy image_pull_secrets pod_metadata pod_template etcd zeo }
    cluster::EtcdOptions { quota quota_backend_bytes auto_compaction_retention auto_compaction_retention_ms
        auto_compaction_revisions max_request_size max_txn_ops auth }
    cluster::Failover { mode detection replace_after_ms preference limit }
    cluster::Detection { heartbeat_interval_ms phi silence_min_ms silence_max_ms stuck_writes_ms }
    cluster::Preference { zones nodes }
    cluster::FailoverLimit { count within_ms }
    cluster::Maintenance { windows }
    cluster::MaintenanceWindow { schedule time_zone duration_minutes }
    cluster::ServiceOptions { read_only_from_synchronous read_write read_only read high_availability }
    cluster::NetworkPolicyOptions { enabled clients_from egress }
    cluster::NetworkSource { namespace_labels pod_labels }
    cluster::Storage { size storage_class_name deletion_policy }
    cluster::Resources { requests limits }
    cluster::PodMetadata { labels annotations }
    cluster::Tls { client extra_names server_secret client_ca_secret }
    group::GroupStatus { name promotion instances ready_instances in_sync reason message lag_ms lag_bytes
        nodes }
    group::GroupNodeStatus { name host zone reachable serving source applied_index lag_ms lag_bytes time
        reason }
    placement::Placement { node_selector tolerations spread affinity topology_spread_constraints
        priority_class_name }
    placement::Spread { hosts zones }
    site::Token { cluster_id site epoch last loss }
    status::StandbyClusterStatus { conditions observed_generation phase why next options orders data_loss
        epoch primary synchronous synchronous_standby replicas ready_replicas nodes_ready selector nodes
        replica_groups site backup restored_from failovers }
    status::NodeStatus { name volume role host zone applied_index commit_index lag healthy reason since
        promotable promotable_reason has_holes }
    status::NextStep { action why }
    status::OptionStatus { action node cost loses_up_to epoch command }
    status::OrderStatus { order value outcome reason time }
    status::DataLoss { epoch node from loses_up_to by why time }
    status::FailoverStatus { epoch fault reason from to time steps total_ms unavailable_ms }
    status::FailoverSteps { detected_ms view_recorded_ms promoted_ms announced_ms synchronous_again_ms }
    view::StandbyViewSpec { cluster_id epoch primary run synchronous alone complete consent closed }
    view::Closed { site superseded_by last_epoch last_index }
    view::Consent { kind epoch by why may_lose }
    cluster::StandbyCluster { metadata spec status }
    view::StandbyView { metadata spec }
}

matches_all! {
    backup::Checksum { None Sha256 }
    backup::Revisions { Jump Keep }
    cluster::Interface { Etcd Zeo }
    cluster::Durability { Strict Available }
    cluster::Reads { Leased Confirmed }
    cluster::FailoverMode { Automatic Manual }
    cluster::ServiceType { ClusterIp NodePort LoadBalancer }
    cluster::Deletion { Delete Retain }
    cluster::ImagePullPolicy { Always IfNotPresent Never }
    cluster::Client { Mutual ServerOnly Disabled }
    group::Promotion { Never Candidate }
    placement::SpreadPolicy { Required Preferred Exclusive }
    reasons::BackupReason { Archiving Suspended AwaitingFirstBackup AwaitingFormatLevel ArchiverUnavailable
        ArchiveLagging ArchiveGap VerificationFailed Restored Restoring NotRestored RestoreFailed
        InvalidConfiguration StoreUnreachable AccessDenied BucketNotFound ArchiveNotFound ArchiveAmbiguous
        ArchiveConflict ArchiveDamaged NewerFormat WrongKey TargetOutOfRange InvalidSnapshot SourceUnreachable
        VolumeError Failed }
    reasons::ConditionReason { Phase(_) ClusterIsReady NodesNotHealthy Paused AcceptsWrites NoSynchronousNode
        DiskFull DiskHung QuotaReached PrimaryUnreachableFromOperator PrimaryStateUnknown
        SynchronousNodeFailed CanFailOver NoCandidate Degraded PrimaryMissingCommitted RollingUpdate Steady
        Unschedulable NotAdopted Invalid Progressing UnsupportedImage InterfaceMismatch ServesReads
        SiteLinkBroken MemoryFull SingleHost ObjectRefused }
    reasons::Phase { ViewUnknown AwaitingNodes FirstView Recovering RecoveryBlocked Adopting Establishing
        Healthy Alone ReplacingSynchronous DroppingPendingStandby PreparingSwitchover SwitchingOver
        PrimaryFenced Suspected Confirming FailoverThrottled FailingOver FailoverBlocked Starting
        AwaitingManualFailover Hibernating Hibernated Deleting Replica Demoting PromotingSite Superseded }
    reasons::EventType { Normal Warning }
    reasons::EventReason { FirstView Synchronous Resyncing CaughtUp Switchover Failover Suspicion Alone
        PendingStandbyDropped ActionNeeded WaitingForHost ApiServerSlow ViewRecovered DataLossAccepted
        FailoverThrottled RequestRefused Paused PrimaryRefused VolumeTerminating PvcCreated PodCreated
        PodDeleted PvcDeleted PvcExpanded CannotExpand NameTaken SecretLeftOver ServiceChanged ObjectRefused
        RolloutStopped PodStuckStarting PodStuckTerminating ForeignVolume Hibernating Invalid UnsupportedImage
        InterfaceMismatch CommandRefused GroupOutOfSync SiteDemoted SitePromoted SiteSuperseded
        SiteCertificateExpiring FormatLevelRaised FormatLevelBlocked Archiving BackupCompleted BackupFailing
        ArchiveGap BackupVerified VerificationFailed Restored RestoreFailed }
    reasons::Fault { PodGone ContainerTerminated Restarted VolumeReplaced Unreachable WritePathStuck
        RoleRefused MissingCommitted Switchover }
    reasons::GroupReason { InSync Removing Lagging Resyncing MembersNotReady Disconnected Unreachable
        WaitingForFeed Diverged Hibernated }
    reasons::RelayReason { Running Updating Starting HostsNotReady NoHosts Hibernated }
    reasons::SiteReason { Streaming Resyncing SourceUnreachable SourceBehind AwaitingPromotion NoReports
        NotFollowing SecretMissing CertificateRejected CertificateExpired SiteNotListed ForeignFeed
        NewerFormat Diverged AllConnected SiteDisconnected SplitBrain CertificateExpiring }
    site::SiteRole { Home Replica Superseded }
    site::TokenError { Form Checksum }
    status::NodeRole { Primary Synchronous Replica }
    status::OrderOutcome { Accepted Done Refused Void }
    view::ConsentKind { AcceptDataLoss Recovery }
    view::SpecError { Epoch{given:_} Node{field:_,source:_} }
    view::ChangeError { Spec(_) View(_) Recorded ConsentEpoch{must:_,given:_} RecoveryNotBare LossNotExact
        ClosedNotBare Closed }
    zeo::ZeoEncoding { Pickle Msgpack }
    zeo::ZeoRecovery { Full Fast }
}

const _: [reasons::BackupReason; 27] = reasons::BackupReason::ALL;
const _: [reasons::Phase; 28] = reasons::Phase::ALL;
const _: [reasons::EventType; 2] = reasons::EventType::ALL;
const _: [reasons::EventReason; 53] = reasons::EventReason::ALL;
const _: [reasons::Fault; 9] = reasons::Fault::ALL;
const _: [reasons::GroupReason; 10] = reasons::GroupReason::ALL;
const _: [reasons::RelayReason; 6] = reasons::RelayReason::ALL;
const _: [reasons::SiteReason; 18] = reasons::SiteReason::ALL;

#[test]
fn a_released_program_builds_and_describes_a_cluster() {
    let spec = standby_api::StandbyClusterSpec {
        interface: standby_api::Interface::Zeo,
        failover: standby_api::Failover {
            replace_after_ms: 5_000,
            ..Default::default()
        },
        ..standby_api::StandbyClusterSpec::for_unread()
    };
    let mut site = standby_api::StandbyCluster::new("site", spec);
    site.status = Some(standby_api::StandbyClusterStatus {
        nodes: Vec::<standby_api::NodeStatus>::new(),
        ..Default::default()
    });
    assert_eq!(site.name_any(), "site");
    assert_eq!(site.spec.interface.profile().snippets(&site).len(), 4);
    assert_eq!(
        standby_api::StandbyCluster::crd_name(),
        "standbyclusters.standby.dev"
    );
    let reason: reasons::EventReason = "Failover".parse().unwrap();
    assert_eq!(reason.default_type(), reasons::EventType::Warning);
}
