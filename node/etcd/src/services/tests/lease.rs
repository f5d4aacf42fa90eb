//! Tests of the Lease service and lease expiry.

use super::*;
use crate::error::EtcdError;

#[tokio::test]
async fn keep_alives_extend_a_lease_and_expiry_deletes_its_keys() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.grant(7, 1).await.unwrap(),
        2,
        "a short TTL is raised to the minimum"
    );
    fixture
        .put(PutRequest {
            lease: 7,
            ..put("a", "1")
        })
        .await
        .unwrap();
    fixture.node.tick_leases().await;
    fixture.advance(1);
    assert_eq!(fixture.keep_alive(7).await, 2);
    fixture.advance(1);
    fixture.node.tick_leases().await;
    assert_eq!(fixture.node.view().leases().len(), 1);
    fixture.advance(1);
    fixture.node.tick_leases().await;
    assert_eq!(fixture.node.view().leases(), []);
    assert_eq!(fixture.node.view().current_revision(), 3);
    assert_eq!(
        fixture.keep_alive(7).await,
        0,
        "a missing lease has TTL 0 and is not an error"
    );
}

#[tokio::test]
async fn keep_alive_of_an_expired_lease_waits_for_its_revocation() {
    let fixture = Fixture::new();
    fixture.grant(7, 2).await.unwrap();
    fixture.node.tick_leases().await;
    fixture.advance(60);
    let (ttl, ()) = tokio::join!(fixture.keep_alive(7), fixture.node.tick_leases());
    assert_eq!(ttl, 0);
}

#[tokio::test]
async fn keep_alive_fails_without_proof_of_primacy() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.fail_with(ReplicationError::RoleLost);
    let response = fixture
        .node
        .keep_alive(&LeaseKeepAliveRequest { id: 7 })
        .await;
    assert_eq!(
        response.unwrap_err().to_string(),
        "etcdserver: leader changed"
    );
}

#[tokio::test]
async fn keep_alive_waits_for_the_role_update_after_a_proof() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.set_role(Role::PrimaryWaiting);
    let renewed = fixture.keep_alive(7);
    tokio::pin!(renewed);
    assert!(futures::poll!(&mut renewed).is_pending());
    fixture.set_role(Role::Primary);
    assert_eq!(renewed.await, 10);
}

#[tokio::test]
async fn keep_alive_after_a_switchover_gets_leader_changed() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.fail_with(ReplicationError::NotPrimary);
    for role in [Role::SteppedDown, Role::Follower] {
        fixture.set_role(role);
        let response = fixture
            .node
            .keep_alive(&LeaseKeepAliveRequest { id: 7 })
            .await;
        assert_eq!(response.unwrap_err(), EtcdError::LeaderChanged, "{role:?}");
    }
}

#[tokio::test]
async fn expiry_from_an_earlier_epoch_does_not_revoke_a_renewed_lease() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.node.tick_leases().await;
    fixture.advance(60);
    // The revocation is in flight while writes are blocked, as they are without a standby.
    let all = u32::try_from(PERMITS).unwrap();
    let permits = fixture.replication.permits.acquire_many(all).await.unwrap();
    let expiry = fixture.node.tick_leases();
    tokio::pin!(expiry);
    assert!(futures::poll!(&mut expiry).is_pending());
    // The node is primary again after a skipped epoch, which resets every TTL.
    fixture
        .replication
        .role
        .send_modify(|info| info.epoch = Epoch(7));
    assert_eq!(fixture.keep_alive(7).await, 10);
    drop(permits);
    expiry.await;
    assert_eq!(
        fixture.node.view().leases().len(),
        1,
        "the renewal was acknowledged"
    );
    fixture.advance(11);
    fixture.node.tick_leases().await;
    assert_eq!(fixture.node.view().leases(), []);
}

#[tokio::test]
async fn leases_do_not_expire_while_renewal_is_impossible() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.node.tick_leases().await;
    fixture.advance(4);
    fixture.fail_with(ReplicationError::Timeout { after_ms: 1 });
    for _ in 0..60 {
        fixture.node.tick_leases().await;
        fixture.advance(1);
    }
    *fixture.replication.failure.lock() = None;
    fixture.node.tick_leases().await;
    assert_eq!(fixture.node.view().leases().len(), 1);
    fixture.advance(4);
    fixture.node.tick_leases().await;
    assert_eq!(
        fixture.node.view().leases().len(),
        1,
        "the lease keeps its remaining time"
    );
    fixture.advance(3);
    fixture.node.tick_leases().await;
    assert_eq!(fixture.node.view().leases(), []);
}

#[tokio::test]
async fn time_to_live_reports_the_ttl_and_keys() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    for key in ["b", "a"] {
        fixture
            .put(PutRequest {
                lease: 7,
                ..put(key, "1")
            })
            .await
            .unwrap();
    }
    fixture.node.tick_leases().await;
    fixture.advance(LEASE_PROMOTION_GRACE_MS / 1_000 + 3);
    let request_for = |id| Request::new(LeaseTimeToLiveRequest { id, keys: true });
    let response = fixture
        .lease()
        .lease_time_to_live(request_for(7))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((response.ttl, response.granted_ttl), (7, 10));
    assert_eq!(response.keys, [bytes("a"), bytes("b")]);
    let response = fixture
        .lease()
        .lease_time_to_live(request_for(8))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (response.id, response.ttl, response.granted_ttl),
        (8, -1, 0)
    );
    let listed = fixture
        .lease()
        .lease_leases(Request::new(LeaseLeasesRequest {}))
        .await
        .unwrap();
    assert_eq!(listed.into_inner().leases[0].id, 7);
}

#[tokio::test]
async fn grant_chooses_an_id_and_rejects_an_excessive_ttl() {
    let fixture = Fixture::new();
    let request = LeaseGrantRequest { id: 0, ttl: 10 };
    let response = fixture
        .lease()
        .lease_grant(Request::new(request))
        .await
        .unwrap()
        .into_inner();
    assert!(response.id > 0);
    let too_long = fixture.grant(0, 9_000_000_001).await;
    assert_eq!(
        rejection(too_long),
        (
            Code::OutOfRange,
            "etcdserver: too large lease TTL".to_owned()
        )
    );
}

#[tokio::test]
async fn leases_do_not_expire_while_the_primary_is_paused() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.node.tick_leases().await;
    fixture.pause(60);
    fixture.node.tick_leases().await;
    assert_eq!(fixture.keep_alive(7).await, 10);
}

#[tokio::test]
async fn queued_keep_alives_share_one_proof_of_primacy_up_to_an_expired_lease() {
    let fixture = Fixture::new();
    for (id, ttl) in [(1, 60), (2, 60), (3, 2)] {
        fixture.grant(id, ttl).await.unwrap();
    }
    fixture.node.tick_leases().await;
    fixture.advance(10);
    let barriers = || fixture.replication.barriers.load(Ordering::Relaxed);
    let before = barriers();
    let batch = fixture
        .node
        .keep_alive_batch(&[1, 9, 2, 3, 1])
        .await
        .unwrap();
    let answers: Vec<_> = batch.iter().map(|answer| (answer.id, answer.ttl)).collect();
    assert_eq!(answers, [(1, 60), (9, 0), (2, 60)]);
    assert_eq!(barriers(), before + 1);
}

/// Passes through a view without a standby to one with the next standby.
async fn change_standby(fixture: &Fixture) {
    for role in [Role::PrimaryWaiting, Role::Primary] {
        let roles = &fixture.replication.role;
        roles.send_modify(|info| (info.epoch, info.role) = (info.epoch.next(), role));
        fixture.node.tick_leases().await;
    }
}

#[tokio::test]
async fn lease_expires_exactly_on_time_across_standby_changes() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    assert_eq!(fixture.keep_alive(7).await, 10);
    for second in 1..=10 {
        fixture.advance(1);
        change_standby(&fixture).await;
        assert_eq!(fixture.node.view().leases().is_empty(), second == 10);
    }
}

#[tokio::test]
async fn leases_do_not_run_down_while_the_primary_waits_for_a_standby() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.node.tick_leases().await;
    fixture.pause(60);
    change_standby(&fixture).await;
    assert_eq!(fixture.keep_alive(7).await, 10);
}

#[tokio::test]
async fn expiry_in_flight_is_reissued_in_the_next_epoch() {
    let fixture = Fixture::new();
    fixture.grant(7, 10).await.unwrap();
    fixture.node.tick_leases().await;
    fixture.advance(60);
    let all = u32::try_from(PERMITS).unwrap();
    let permits = fixture.replication.permits.acquire_many(all).await.unwrap();
    let expiry = fixture.node.tick_leases();
    let renewal = fixture.keep_alive(7);
    tokio::pin!(expiry, renewal);
    assert!(futures::poll!(&mut expiry).is_pending());
    let roles = &fixture.replication.role;
    roles.send_modify(|info| info.epoch = info.epoch.next());
    assert!(futures::poll!(&mut renewal).is_pending());
    drop(permits);
    expiry.await;
    assert_eq!(fixture.node.view().leases().len(), 1, "its epoch is over");
    fixture.node.tick_leases().await;
    assert_eq!(renewal.await, 0);
}
