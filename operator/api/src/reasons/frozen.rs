//! Frozen copies of the exhaustive reason enums of 0.1.0. Never change them: add to
//! [`crate::v1alpha1::reasons`], whose strings they share.

#![deprecated(
    since = "0.2.0",
    note = "lacks newer reasons; use the type in `standby_api::v1alpha1::reasons`"
)]
#![allow(deprecated, missing_docs, reason = "documented in `v1alpha1`")]

use crate::v1alpha1::reasons::{self as current, EventType};

macro_rules! frozen_enum {
    ($name:ident: $($variant:ident)+) => {
        string_enum! { $name { $($variant = current::$name::$variant.as_str(),)+ } }

        impl $name {
            /// The same reason in the extensible enum.
            #[must_use]
            pub const fn to_v1alpha1(self) -> current::$name {
                match self {
                    $(Self::$variant => current::$name::$variant,)+
                }
            }
        }
    };
}

frozen_enum! {
    BackupReason:
    Archiving Suspended AwaitingFirstBackup AwaitingFormatLevel ArchiverUnavailable ArchiveLagging
    ArchiveGap VerificationFailed Restored Restoring NotRestored RestoreFailed InvalidConfiguration
    StoreUnreachable AccessDenied BucketNotFound ArchiveNotFound ArchiveAmbiguous ArchiveConflict
    ArchiveDamaged NewerFormat WrongKey TargetOutOfRange InvalidSnapshot SourceUnreachable
    VolumeError Failed
}

frozen_enum! {
    EventReason:
    FirstView Synchronous Resyncing CaughtUp Switchover Failover Suspicion Alone
    PendingStandbyDropped ActionNeeded WaitingForHost ApiServerSlow ViewRecovered DataLossAccepted
    FailoverThrottled RequestRefused Paused PrimaryRefused VolumeTerminating PvcCreated PodCreated
    PodDeleted PvcDeleted PvcExpanded CannotExpand NameTaken SecretLeftOver ServiceChanged
    ObjectRefused RolloutStopped PodStuckStarting PodStuckTerminating ForeignVolume Hibernating
    Invalid UnsupportedImage InterfaceMismatch CommandRefused GroupOutOfSync SiteDemoted
    SitePromoted SiteSuperseded SiteCertificateExpiring FormatLevelRaised FormatLevelBlocked
    Archiving BackupCompleted BackupFailing ArchiveGap BackupVerified VerificationFailed Restored
    RestoreFailed
}

frozen_enum! {
    RelayReason:
    Running Updating Starting HostsNotReady NoHosts Hibernated
}

impl EventReason {
    #[must_use]
    pub const fn types(self) -> &'static [EventType] {
        self.to_v1alpha1().types()
    }

    #[must_use]
    pub const fn default_type(self) -> EventType {
        self.to_v1alpha1().default_type()
    }
}
