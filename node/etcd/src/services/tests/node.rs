//! Tests of headers, error mapping, status and membership.

use super::*;

#[tokio::test]
async fn headers_are_complete() {
    let fixture = Fixture::new();
    let response = fixture
        .kv()
        .put(Request::new(put("a", "1")))
        .await
        .unwrap()
        .into_inner();
    let header = response.header.unwrap();
    assert_eq!((header.revision, header.raft_term), (2, 5));
    assert_eq!(header.member_id, member_id(&node_id().name));
    assert_ne!(header.cluster_id, 0);
}

#[tokio::test]
async fn follower_behaves_like_an_etcd_learner() {
    let fixture = Fixture::new();
    fixture.put(put("a", "1")).await.unwrap();
    fixture.set_role(Role::Follower);
    let learner = (
        Code::FailedPrecondition,
        "etcdserver: rpc not supported for learner".to_owned(),
    );
    assert_eq!(rejection(fixture.put(put("a", "2")).await), learner);
    assert_eq!(
        rejection(fixture.kv().range(Request::new(range("a", ""))).await),
        learner
    );
    assert_eq!(rejection(fixture.grant(0, 10).await), learner);
    let stale = RangeRequest {
        serializable: true,
        ..range("a", "")
    };
    let response = fixture
        .kv()
        .range(Request::new(stale))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(response.count, 1);
}

#[tokio::test]
async fn replication_errors_map_to_etcd_errors() {
    let timeout = ReplicationError::Timeout { after_ms: 1 };
    let full = ReplicationError::DiskFull {
        free_bytes: 1,
        needed_bytes: 2,
    };
    let expected = [
        (
            Role::Primary,
            ReplicationError::RoleLost,
            Code::Unavailable,
            "leader changed",
        ),
        (
            Role::Primary,
            timeout.clone(),
            Code::Unavailable,
            "request timed out",
        ),
        (
            // The write may still commit.
            Role::PrimaryWaiting,
            timeout,
            Code::Unavailable,
            "request timed out",
        ),
        (
            Role::SteppedDown,
            ReplicationError::NotPrimary,
            Code::Unavailable,
            "no leader",
        ),
        (
            Role::Primary,
            ReplicationError::Overloaded,
            Code::ResourceExhausted,
            "too many requests",
        ),
        (
            Role::Primary,
            full,
            Code::ResourceExhausted,
            "mvcc: database space exceeded",
        ),
        (
            Role::Primary,
            ReplicationError::ShuttingDown,
            Code::Unavailable,
            "server stopped",
        ),
    ];
    for (role, failure, code, text) in expected {
        let fixture = Fixture::new();
        fixture.set_role(role);
        fixture.fail_with(failure);
        assert_eq!(
            rejection(fixture.put(put("a", "1")).await),
            (code, format!("etcdserver: {text}"))
        );
    }
}

#[tokio::test]
async fn request_that_a_switchover_overtakes_reaches_the_new_primary() {
    let mut fixture = Fixture::new();
    let own_commands = fixture.node.clone();
    fixture.node = fixture.node.with_switchover(Arc::new(|| true));
    fixture.set_role(Role::SteppedDown);

    fixture.fail_with(ReplicationError::NotPrimary);
    assert!(own_commands.write(crate::command::sweep()).await.is_err());
    fixture.put(put("a", "1")).await.unwrap();

    fixture.fail_with(ReplicationError::RoleLost);
    let read = fixture.kv().range(Request::new(range("a", ""))).await;
    assert_eq!(read.unwrap().into_inner().count, 1);

    // This write may be in the log, so it must not be sent again.
    fixture.fail_with(ReplicationError::RoleLost);
    let (_, message) = rejection(fixture.put(put("a", "2")).await);
    assert_eq!(message, "etcdserver: leader changed");
}

#[tokio::test]
async fn request_that_is_decoded_only_after_a_switchover_reaches_the_new_primary() {
    let mut fixture = Fixture::new();
    fixture.node = fixture.node.with_switchover(Arc::new(|| true));
    fixture.set_role(Role::Follower);

    fixture.fail_with(ReplicationError::NotPrimary);
    fixture.put(put("a", "1")).await.unwrap();
    fixture.fail_with(ReplicationError::NotPrimary);
    let read = fixture.kv().range(Request::new(range("a", ""))).await;
    assert_eq!(read.unwrap().into_inner().count, 1);
    fixture.fail_with(ReplicationError::NotPrimary);
    assert_eq!(fixture.grant(7, 60).await.unwrap(), 60);
}

#[tokio::test]
async fn status_reports_the_leader_and_learner_state() {
    let fixture = Fixture::new();
    fixture.put(put("a", "1")).await.unwrap();
    let service = MaintenanceService::new(fixture.node.clone());
    let status = service
        .status(Request::new(StatusRequest {}))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(status.leader, status.header.unwrap().member_id);
    assert_eq!(
        (
            status.raft_index,
            status.raft_applied_index,
            status.raft_term
        ),
        (1, 1, 5)
    );
    assert!(!status.is_learner && status.errors.is_empty());
    fixture.replication.role.send_modify(|info| {
        info.role = Role::Follower;
        info.primary_alive = false;
    });
    let status = service
        .status(Request::new(StatusRequest {}))
        .await
        .unwrap()
        .into_inner();
    assert!(status.is_learner);
    assert_eq!(
        (status.leader, status.errors),
        (0, vec!["etcdserver: no leader".to_owned()])
    );
}

#[tokio::test]
async fn primary_is_the_only_full_member() {
    let fixture = Fixture::new();
    let service = ClusterService::new(fixture.node.clone());
    let list = Request::new(MemberListRequest { linearizable: true });
    let members = service
        .member_list(list)
        .await
        .unwrap()
        .into_inner()
        .members;
    assert_eq!(members[0].id, member_id(&node_id().name));
    let learners: Vec<bool> = members.iter().map(|member| member.is_learner).collect();
    assert_eq!(learners, [false, true]);
    let (code, text) = rejection(
        service
            .member_add(Request::new(MemberAddRequest::default()))
            .await,
    );
    assert_eq!(code, Code::Unimplemented);
    assert!(text.contains("StandbyCluster"), "{text}");
}

#[tokio::test]
async fn listed_member_id_matches_the_header() {
    let fixture = Fixture::new();
    let service = ClusterService::new(fixture.node.clone());
    let list = Request::new(MemberListRequest::default());
    let listed = service.member_list(list).await.unwrap().into_inner();
    assert_eq!(listed.members[0].id, listed.header.unwrap().member_id);
}

#[tokio::test]
async fn data_loss_changes_the_cluster_and_member_ids() {
    let fixture = Fixture::new();
    fixture.put(put("a", "1")).await.unwrap();
    let before = fixture.node.current_header();
    {
        let mut machine = fixture.replication.machine.lock();
        let index = Index(machine.state.applied().index.0 + 1);
        let history = NewHistory {
            epoch: Epoch(5),
            beyond: 3,
        };
        let opening = Entry::open_history(Position::new(Epoch(5), index), history);
        machine.state.apply(&[opening]).unwrap();
    }
    let after = fixture.node.current_header();
    assert_ne!(after.cluster_id, before.cluster_id);
    assert_ne!(after.member_id, before.member_id);
    assert_eq!(after.revision, before.revision + 4);
    let service = MaintenanceService::new(fixture.node.clone());
    let status = service
        .status(Request::new(StatusRequest {}))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(status.leader, after.member_id);
    let service = ClusterService::new(fixture.node.clone());
    let list = Request::new(MemberListRequest { linearizable: true });
    let members = service.member_list(list).await.unwrap().into_inner();
    assert_eq!(members.members[0].id, after.member_id);
}

#[tokio::test]
async fn move_leader_targets_a_member_by_id() {
    let fixture = Fixture::new();
    let service = MaintenanceService::new(fixture.node.clone());
    let move_to = async |target_id| {
        let moved = service
            .move_leader(Request::new(MoveLeaderRequest { target_id }))
            .await;
        moved
            .map(drop)
            .map_err(|status| (status.code(), status.message().to_owned()))
    };
    let bad_transferee = "etcdserver: bad leader transferee".to_owned();
    assert_eq!(
        move_to(77).await,
        Err((Code::FailedPrecondition, bad_transferee.clone()))
    );
    let other = member_id("db-2");
    assert!(move_to(other).await.is_ok());
    assert_eq!(*fixture.replication.moves.lock(), ["db-2"]);
    fixture.fail_with(ReplicationError::NotSynchronous {
        name: "db-2".into(),
    });
    assert_eq!(
        move_to(other).await,
        Err((Code::FailedPrecondition, bad_transferee))
    );
    fixture.fail_with(ReplicationError::Timeout { after_ms: 1 });
    let timed_out = "etcdserver: request timed out, leader transfer took too long";
    assert_eq!(
        move_to(other).await,
        Err((Code::Unknown, timed_out.to_owned()))
    );
    fixture.set_role(Role::Follower);
    let not_leader = "etcdserver: not leader".to_owned();
    assert_eq!(
        move_to(other).await,
        Err((Code::FailedPrecondition, not_leader))
    );
}
