//! Tests of reclaiming space, on the production engine.

use std::sync::Arc;
use std::time::{Duration, Instant};

use standby_store::engine::{FjallEngine, FjallOptions};
use tempfile::TempDir;

use super::*;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmRequest, DefragmentRequest};
use crate::state::engine_options;

/// The smallest quota allowed for a cluster.
const QUOTA_BYTES: u64 = 16 << 20;
/// A smaller value may still fit once this one is refused.
const VALUE_BYTES: usize = 100 << 10;
/// A generous timeout.
const LIMIT: Duration = Duration::from_secs(30);

/// A node whose quota is filled by the history of one key.
async fn full() -> (TempDir, Fixture) {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        memtable_bytes: 1 << 20,
        ..engine_options()
    };
    let engine = FjallEngine::open(&dir.path().join("engine"), &options).unwrap();
    let fixture = Fixture::on(Machine::on(Arc::new(engine)), Some(QUOTA_BYTES));
    let value = "x".repeat(VALUE_BYTES);
    for _ in 0..1_000 {
        if fixture.put(put("a", &value)).await.is_err() {
            assert_eq!(fixture.node.alarms().len(), 1);
            assert!(fixture.node.is_quota_reached());
            return (dir, fixture);
        }
    }
    panic!("the quota was never reached");
}

async fn compact(fixture: &Fixture, physical: bool) {
    let revision = fixture.node.view().current_revision();
    let request = CompactionRequest { revision, physical };
    fixture.kv().compact(Request::new(request)).await.unwrap();
}

async fn await_space(fixture: &Fixture) {
    let start = Instant::now();
    let value = "x".repeat(VALUE_BYTES);
    while fixture.put(put("b", &value)).await.is_err() {
        assert!(start.elapsed() < LIMIT, "no space was reclaimed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(fixture.node.alarms(), []);
    assert!(!fixture.node.is_quota_reached());
}

#[tokio::test]
async fn compaction_clears_nospace_automatically() {
    let (_dir, fixture) = full().await;
    compact(&fixture, true).await;
    await_space(&fixture).await;
}

#[tokio::test]
async fn etcd_nospace_recovery_procedure_works() {
    let (_dir, fixture) = full().await;
    compact(&fixture, false).await;
    let maintenance = MaintenanceService::new(fixture.node.clone());
    maintenance
        .defragment(Request::new(DefragmentRequest {}))
        .await
        .unwrap();
    let disarm = AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        ..AlarmRequest::default()
    };
    maintenance.alarm(Request::new(disarm)).await.unwrap();
    let value = "x".repeat(VALUE_BYTES);
    fixture.put(put("b", &value)).await.unwrap();
    let status = maintenance.status(Request::new(StatusRequest {}));
    let size = status.await.unwrap().into_inner().db_size;
    assert!(size < 1 << 20, "{size} bytes for two keys");
}

#[tokio::test]
async fn compacted_data_does_not_count_toward_the_quota() {
    let (_dir, fixture) = full().await;
    let value = "x".repeat(VALUE_BYTES);
    // Each round leaves two thirds of the quota for the next one, without time for a collection.
    for _ in 0..4 {
        compact(&fixture, true).await;
        for _ in 0..QUOTA_BYTES * 2 / 3 / VALUE_BYTES as u64 {
            fixture.put(put("a", &value)).await.unwrap();
        }
    }
    compact(&fixture, true).await;
    let maintenance = MaintenanceService::new(fixture.node.clone());
    let status = maintenance.status(Request::new(StatusRequest {})).await;
    let in_use = usize::try_from(status.unwrap().into_inner().db_size_in_use).unwrap();
    assert!(
        (VALUE_BYTES..VALUE_BYTES + 100).contains(&in_use),
        "{in_use}"
    );
}
