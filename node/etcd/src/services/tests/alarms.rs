//! Tests of alarms and of the calls that read the whole state.

use super::*;
use crate::limits::{ALARMS_MAX, FULL_READS_MAX, SNAPSHOT_STALL_MS};
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmRequest, AlarmType, HashRequest, SnapshotRequest};

fn request(action: AlarmAction, member_id: u64, alarm: AlarmType) -> AlarmRequest {
    AlarmRequest {
        action: action.into(),
        member_id,
        alarm: alarm.into(),
    }
}

#[tokio::test]
async fn an_activated_alarm_survives_a_restart() {
    let fixture = Fixture::new();
    let activate = request(AlarmAction::Activate, 3, AlarmType::Corrupt);
    let active = fixture.node.alarm(activate, None).await.unwrap();
    let engine = Arc::clone(&fixture.replication.machine.lock().engine);
    let mut machine = Machine::on(engine);
    assert_eq!(machine.state.view().alarms(), active);
    let position = Position::new(Epoch(5), machine.state.applied().index.next());
    let entry = Entry::data(position, crate::command::encode(put("a", "1").into()));
    let refused = Outcome::Refused(crate::error::EtcdError::Corrupt);
    assert_eq!(machine.state.apply(&[entry]).unwrap(), [refused]);
}

#[tokio::test]
async fn alarms_are_bounded_and_validated() {
    let fixture = Fixture::new();
    let activate = |id| request(AlarmAction::Activate, id, AlarmType::Nospace);
    for id in 0..ALARMS_MAX as u64 {
        fixture.node.alarm(activate(id), None).await.unwrap();
    }
    let refused = fixture.node.alarm(activate(u64::MAX), None).await;
    assert_eq!(rejection(refused).0, Code::ResourceExhausted);
    let unknown = AlarmRequest {
        action: 7,
        ..activate(0)
    };
    let refused = fixture.node.alarm(unknown, None).await;
    assert_eq!(rejection(refused).0, Code::InvalidArgument);
}

#[tokio::test]
async fn a_refused_write_raises_nospace_and_a_disarm_logs_nothing() {
    let fixture = Fixture::with_quota(Some(100_000));
    let large = || put("a", &"x".repeat(200_000));
    let disarm = request(
        AlarmAction::Deactivate,
        fixture.node.member_id(),
        AlarmType::Nospace,
    );
    assert_eq!(fixture.node.alarms(), []);
    fixture.put(large()).await.unwrap_err();
    let active = fixture.node.alarms();
    assert_eq!(active.len(), 1);
    assert_eq!(fixture.node.alarm(disarm, None).await.unwrap(), active);
    assert_eq!(fixture.node.alarms(), []);
    assert_eq!(fixture.node.view().applied(), Position::START);
    fixture.put(large()).await.unwrap_err();
    assert_eq!(fixture.node.alarms(), active);
    fixture.put(put("a", "1")).await.unwrap();
    assert_eq!(fixture.node.alarms(), []);
}

#[tokio::test]
async fn a_node_that_has_applied_nothing_serves_no_snapshot() {
    let maintenance = MaintenanceService::new(Fixture::new().node);
    let refused = maintenance.snapshot(Request::new(SnapshotRequest {})).await;
    assert_eq!(rejection(refused.map(drop)).0, Code::Unavailable);
}

#[tokio::test]
async fn stalled_snapshots_end_and_free_their_slots() {
    let fixture = Fixture::new();
    fixture.put(put("a", &"x".repeat(1 << 20))).await.unwrap();
    let maintenance = MaintenanceService::new(fixture.node.clone());
    let mut stalled = Vec::new();
    for _ in 0..FULL_READS_MAX {
        let snapshot = maintenance.snapshot(Request::new(SnapshotRequest {}));
        stalled.push(snapshot.await.unwrap().into_inner());
    }
    // Time does not advance by itself while the writers block.
    tokio::time::pause();
    let step = std::time::Duration::from_millis(SNAPSHOT_STALL_MS);
    let hash = async || maintenance.hash(Request::new(HashRequest {})).await;
    let hashed = async { while hash().await.is_err() {} };
    let advance = async {
        loop {
            tokio::time::advance(step).await;
        }
    };
    tokio::select! {
        () = hashed => {}
        () = advance => {}
    }
    let mut errors = Vec::new();
    for blobs in stalled {
        let blobs: Vec<_> = blobs.collect().await;
        errors.extend(blobs.into_iter().find_map(Result::err));
    }
    assert_eq!(errors[0].code(), Code::DeadlineExceeded);
}
