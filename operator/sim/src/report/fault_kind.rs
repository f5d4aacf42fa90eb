//! The kinds of faults and administrator requests that a report counts.

use std::fmt;

macro_rules! fault_kinds {
    ($($kind:ident => $name:literal,)*) => {
        /// A kind of injected fault or administrator request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultKind {
            $(#[doc = concat!("Reported as `", $name, "`.")] $kind,)*
        }

        impl FaultKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// The kind's key in the JSON report. These strings are released and must not change.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

fault_kinds! {
    ApiHangs => "API server hangs",
    ApiRefuses => "API server refuses",
    ApiRestarts => "API server restarts",
    ApiRestored => "API server restored",
    ApiSlow => "API server slow",
    ViewDeleted => "view object lost",
    DuplicateCall => "call arrives twice",
    DuplicateWatchEvent => "watch event twice",
    ReorderedWatchEvent => "watch event overtaken",
    WatchesStuck => "watches stuck",
    ControlPlaneOutage => "nobody directs",
    Crash => "crash",
    CrashDuringWrite => "crash in a write",
    AllNodesCrash => "all crash",
    Pause => "pause",
    LongPause => "long pause",
    HostFailure => "host dies",
    ZoneFailure => "zone dies",
    HomeFailure => "all candidates' hosts fail",
    GroupFailure => "group's hosts fail",
    GroupPartition => "group partitioned",
    PullerCrash => "pulling member fails",
    StrayView => "view pushed to a group",
    PodDeleted => "pod deleted",
    PodForceDeleted => "pod removed by force",
    AllPodsDeleted => "all pods deleted",
    OperatorCrash => "operator crash",
    OperatorPause => "operator pause",
    LongOperatorPause => "long operator pause",
    Partition => "link cut",
    OneWayPartition => "one-way partition",
    HostIsolated => "isolated",
    ClientsPartitioned => "clients cut off",
    OperatorPartitioned => "operator cut from the primary",
    HalfOpenConnection => "half-open connection",
    LossyLink => "lossy link",
    SlowLink => "slow link",
    ClockDrift => "clocks within the bound",
    ExcessiveClockDrift => "clocks beyond the bound",
    SlowDisk => "slow disk",
    HungDisk => "hung disk",
    DiskFull => "disk full",
    FailedSync => "failed sync",
    TornWrite => "torn write",
    BitFlip => "bit flip",
    MisdirectedWrite => "misdirected write",
    VolumeLost => "volume lost",
    VolumeRollback => "volume rolled back",
    PrimaryVolumeRollback => "volume of the primary rolled back",
    OneTransitionFault => "one in a transition",
    TwoTransitionFaults => "two in a transition",
    ThreeTransitionFaults => "three in a transition",
    DataLossApproval => "order: accept data loss",
    RecoveryApproval => "order: accept recovery",
    FenceRequest => "order: fence",
    GroupScaled => "order: scale group",
    DivergedVolumeDeleted => "order: delete diverged volume",
    HibernateRequest => "order: hibernate",
    PauseRequest => "order: pause",
    RestartRequest => "order: restart",
    ScaleDown => "order: scale down",
    ScaleUp => "order: scale up",
    SwitchoverRequest => "order: switchover",
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
