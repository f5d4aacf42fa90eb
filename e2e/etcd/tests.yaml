# The published tests that `cargo xtask conformance etcd` does not run in full. It runs every test that is not listed
# under `exceptions` or `notApplicable`, and fails if a name here matches no test.

# Tests of features that Standby has, which it cannot pass. They count as skipped.
# docs/reference/etcd-compatibility.md must list them.
exceptions:
  - reason: expects NOSPACE to last until it is disarmed, but Standby clears it once space is free
    tests:
      - common/TestAlarm
  - reason: expects the hash that etcd computes and caches during a compaction
    tests:
      - common/TestVerifyHashKVAfterCompactAndDefrag
  - reason: expects storage version 3.7.0, but Standby writes 3.6.0 so that etcd 3.6 can restore the snapshot too
    tests:
      - e2e/TestCtlV3SnapshotVersion
  - reason: expects the cluster ID that etcd computes from its peer URLs and cluster token
    tests:
      - e2e/TestCtlV3GetFormat
  - reason: expects the field names or messages of etcd's logger
    tests:
      - e2e/TestServerJsonLogging
      - e2e/TestWarningApplyDuration
  - reason: expects the metrics of the Go runtime, bbolt and raft
    tests:
      - e2e/TestNoMetricsMissing
  - reason: expects one new term after a leader stops, but a switchover takes two epochs
    tests:
      - e2e/TestGracefulShutdown

# Tests of which only these subtests apply. Each must pass.
partial:
  - reason: the other cases need etcd's failpoints or a proxy for raft's peer port
    cases: [no_failures, activated_no_space_alarm]
    tests:
      - e2e/TestHTTPHealthHandler
      - e2e/TestHTTPLivezReadyzHandler
  - reason: the other case connects to raft's peer port
    cases: [reject_client_connection]
    tests:
      - e2e/TestConnectionRejectMessage

notApplicable:
  - reason: runs scripts against Cilium's in-memory store, without a server
    tests:
      - cilium-kvstore/TestScript
  - reason: skips itself in etcd's suite, which has no body for it
    tests:
      - common/TestDowngradeWithNoAuth
      - common/TestDowngradeWithInvalidAuth
      - common/TestDowngradeWithRootAuth
      - common/TestDowngradeWithUserAuth
      - common/TestMoveLeaderWithNoAuth
      - common/TestMoveLeaderWithInvalidAuth
      - common/TestMoveLeaderWithRootAuth
      - common/TestMoveLeaderWithUserAuth
      - common/TestSnapshotWithNoAuth
      - common/TestSnapshotWithInvalidAuth
      - common/TestSnapshotWithRootAuth
      - common/TestSnapshotWithUserAuth
  - reason: adds, removes, updates or promotes a member, which only the operator does
    tests:
      - common/TestAuthMemberAdd
      - common/TestAuthMemberRemove
      - common/TestMemberAdd
      - common/TestMemberRemove
      - e2e/TestAuthCluster
      - e2e/TestCtlV3AuthMemberUpdate
      - e2e/TestMemberReplace
      - e2e/TestMemberReplaceWithLearner
      - e2e/TestCtlV3MemberListSerializable
      - e2e/TestCtlV3MemberAdd
      - e2e/TestCtlV3MemberAddAsLearner
      - e2e/TestCtlV3MemberUpdate
      - e2e/TestCtlV3MemberPromoteWithAuthFromLeader
      - e2e/TestCtlV3MemberPromoteWithAuthFromFollower
      - e2e/TestCtlV3MemberUpdateNoTLS
      - e2e/TestCtlV3MemberUpdateClientTLS
      - e2e/TestCtlV3MemberUpdateClientAutoTLS
      - e2e/TestCtlV3MemberUpdatePeerTLS
      - e2e/TestCtlV3ConsistentMemberList
      - e2e/TestCtlV3MemberAddAsLearnerWithOneMemberDown
      - e2e/TestIssue6361
      - e2e/TestForceNewCluster
      - e2e/TestForceNewCluster_MemberCount
      - e2e/TestForceNewCluster_AddLearner_MemberCount
      - e2e/TestReproduce20340
      - e2e/TestV3LearnerMetricRecover
      - e2e/TestV3LearnerMetricApplyFromSnapshotTest
      - e2e/TestRuntimeReconfigGrowClusterSize
      - e2e/TestRuntimeReconfigDecreaseClusterSize
      - e2e/TestRuntimeReconfigRollingUpgrade
      - e2e/TestCurlV3ClusterOperations
  - reason: needs the failpoints of an instrumented etcd build
    tests:
      - e2e/TestDefragNoSpace
      - e2e/TestFailoverOnDefrag
      - e2e/TestRecoverSnapshotBackend
      - e2e/TestReproduce17780
      - e2e/TestReproduce19406
      - e2e/TestIssue20271
      - e2e/TestSnapDBDirSyncErrorRecovery
      - e2e/TestSnapDBReceiveCrashWindow
      - e2e/TestLeaseRevoke_IgnoreOldLeader
      - e2e/TestLeaseRevoke_ClientSwitchToOtherMember
      - e2e/TestLeaseRevokeDuringRenew
      - e2e/TestResumeCompactionOnTombstone
  - reason: reads, corrupts or replaces the files in etcd's data directory
    tests:
      - e2e/TestEtcdCorruptHash
      - e2e/TestPeriodicCheckDetectsCorruption
      - e2e/TestCompactHashCheckDetectCorruption
      - e2e/TestCompactHashCheckDetectCorruptionWithFeatureGate
      - e2e/TestCompactHashCheckDetectCorruptionInterrupt
      - e2e/TestCompactHashCheckDetectCorruptionInterruptWithFeatureGate
      - e2e/TestCtlV3DefragOffline
      - e2e/TestRestoreCompactionRevBump
      - e2e/TestBreakConsistentIndexNewerThanSnapshot
      - e2e/TestEtctlutlMigrate
      - e2e/TestForceNewCluster_BackendConsistentIndexAheadOfWAL
  - reason: upgrades from or downgrades to another release of etcd
    tests:
      - e2e/TestDowngradeUpgradeClusterOf1
      - e2e/TestDowngradeUpgrade2InClusterOf3
      - e2e/TestDowngradeUpgradeClusterOf3
      - e2e/TestDowngradeUpgradeClusterOf1WithSnapshot
      - e2e/TestDowngradeUpgradeClusterOf3WithSnapshot
      - e2e/TestDowngradeCancellationWithoutEnablingClusterOf1
      - e2e/TestDowngradeCancellationRightAfterEnablingClusterOf1
      - e2e/TestDowngradeCancellationWithoutEnablingClusterOf3
      - e2e/TestDowngradeCancellationRightAfterEnablingClusterOf3
      - e2e/TestDowngradeCancellationAfterDowngrading1InClusterOf3
      - e2e/TestDowngradeCancellationAfterDowngrading2InClusterOf3
      - e2e/TestMixVersionsSnapshotByAddingMember
      - e2e/TestMixVersionsSnapshotByMockingPartition
      - e2e/TestReleaseUpgrade
      - e2e/TestReleaseUpgradeWithRestart
      - e2e/TestClusterUpgradeAfterPromotingMembers
      - e2e/TestV2DeprecationSnapshotMatches
      - e2e/TestV2DeprecationSnapshotRecover
  - reason: tests raft's peer transport or member discovery
    tests:
      - e2e/TestClusterOf1UsingV3Discovery_1endpoint
      - e2e/TestClusterOf3UsingV3Discovery_1endpoint
      - e2e/TestTLSClusterOf5UsingV3Discovery_1endpoint
      - e2e/TestClusterOf1UsingV3Discovery_3endpoints
      - e2e/TestClusterOf3UsingV3Discovery_3endpoints
      - e2e/TestTLSClusterOf5UsingV3Discovery_3endpoints
      - e2e/TestEtcdUnixPeers
      - e2e/TestEtcdPeerCNAuth
      - e2e/TestEtcdPeerMultiCNAuth
      - e2e/TestEtcdPeerNameAuth
      - e2e/TestEtcdPeerLocalAddr
      - e2e/TestInPlaceRecovery
      - e2e/TestPeerStreamReadTimeout
  - reason: tests etcd's configuration file, or its flags for raft, bbolt or the v2 store
    tests:
      - e2e/TestEtcdExampleConfig
      - e2e/TestBootstrapDefragFlag
      - e2e/TestSnapshotCatchupEntriesFlag
      - e2e/TestEtcdDeprecatedFlags
      - e2e/TestV2DeprecationEnforceDefaultValue
      - e2e/TestV2DeprecationNotYet
  - reason: tests the proxies that are built into the etcd binary
    tests:
      - e2e/TestGrpcproxyAndCommonName
      - e2e/TestGrpcproxyAndListenCipherSuite
      - e2e/TestGrpcProxyAutoSync
      - e2e/TestGrpcProxyTLSVersions
      - e2e/TestGateway
  - reason: tests etcdctl or etcdutl without a server
    tests:
      - e2e/TestCtlV3CompletionBash
      - e2e/TestUtlV3CompletionBash
  - reason: tests the Go client through the HTTP/2 debug log of Go's server
    tests:
      - common/TestAuthority

# Tests that have deadlines of about 100 ms or load every CPU, and so run with no other test.
alone:
  - kube-etcd3/TestCompact
  - e2e/TestCtlV3Elect
  - e2e/TestCtlV3Lock
  - e2e/TestCtlV3AuthCertCNWithWithConcurrentOperation
  - e2e/TestCurlV3_MaxStreams_BelowLimit_NoTLS_Medium
  - e2e/TestCurlV3_MaxStreamsNoTLS_BelowLimit_Large
  - e2e/TestCurlV3_MaxStreams_ReachLimit_NoTLS_Medium
  - e2e/TestCurlV3_MaxStreams_BelowLimit_TLS_Medium
  - e2e/TestCurlV3_MaxStreams_ReachLimit_TLS_Medium
  - e2e/TestWatchDelayForPeriodicProgressNotification
  - e2e/TestWatchDelayForManualProgressNotification
  - e2e/TestWatchDelayForEvent
  - e2e/TestDeleteEventDrop_Issue18089

# The subset that `cargo xtask test` runs. A third part of a name selects a subtest.
# Tests with deadlines of 2 s or less, such as TestHTTPHealthHandler, do not belong here. Nor do the
# TestV3Metrics tests, which count a canceled watch without waiting for its client to exit.
quick:
  - common/TestAuthPrefixPerm
  - common/TestAuthJWTOnly
  - common/TestKVDelete/NoTLS
  - common/TestTxnSucc/NoTLS
  - e2e/TestConnectionMultiplexing
  - e2e/TestCtlV3AuthCertCN
  - e2e/TestCtlV3Snapshot
  - e2e/TestCurlV3CipherSuitesValid
  - e2e/TestCurlV3Auth
  - e2e/TestCurlV3CampaignNoTLS
  - e2e/TestCurlV3LockOperations
  - e2e/TestCurlV3MaintenanceStatus
