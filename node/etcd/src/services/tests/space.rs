//! Space that comes back, with the engine of the product.

use std::sync::Arc;
use std::time::{Duration, Instant};

use standby_store::engine::{FjallEngine, FjallOptions};
use tempfile::TempDir;

use super::*;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmRequest, DefragmentRequest};
use crate::state::HOT_KEYS_FROM;

/// The smallest quota that a cluster may have.
const QUOTA_BYTES: u64 = 16 << 20;
/// Far longer than it takes.
const LIMIT: Duration = Duration::from_secs(30);

/// A node whose quota is used up by the history of one key.
async fn full() -> (TempDir, Bed) {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions {
        memtable_bytes: 1 << 20,
        ..FjallOptions::with_hot_keys_from(HOT_KEYS_FROM)
    };
    let engine = FjallEngine::open(&dir.path().join("engine"), &options).unwrap();
    let bed = Bed::on(Machine::on(Arc::new(engine)), Some(QUOTA_BYTES));
    let value = "x".repeat(100 << 10);
    for _ in 0..1_000 {
        if bed.put(put("a", &value)).await.is_err() {
            assert!(bed.node.is_out_of_space());
            return (dir, bed);
        }
    }
    panic!("the quota is never reached");
}

async fn compact(bed: &Bed, physical: bool) {
    let revision = bed.node.view().current_revision();
    let request = CompactionRequest { revision, physical };
    bed.kv().compact(Request::new(request)).await.unwrap();
}

async fn until_there_is_space(bed: &Bed) {
    let begun = Instant::now();
    while bed.put(put("b", "1")).await.is_err() {
        assert!(begun.elapsed() < LIMIT, "no space comes back");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!bed.node.is_out_of_space());
}

#[tokio::test]
async fn a_compaction_brings_writes_back_by_itself() {
    let (_dir, bed) = full().await;
    compact(&bed, true).await;
    until_there_is_space(&bed).await;
}

#[tokio::test]
async fn the_steps_that_lead_out_of_nospace_in_etcd_do_here() {
    let (_dir, bed) = full().await;
    compact(&bed, false).await;
    let maintenance = MaintenanceService::new(bed.node.clone());
    maintenance
        .defragment(Request::new(DefragmentRequest {}))
        .await
        .unwrap();
    let disarm = AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        ..AlarmRequest::default()
    };
    maintenance.alarm(Request::new(disarm)).await.unwrap();
    bed.put(put("b", "1")).await.unwrap();
    let status = maintenance.status(Request::new(StatusRequest {}));
    let size = status.await.unwrap().into_inner().db_size;
    assert!(size < 1 << 20, "{size} bytes for two keys");
}

#[tokio::test]
async fn a_node_that_ended_before_it_gave_space_back_does_it_at_its_start() {
    let (_dir, bed) = full().await;
    let engine = Arc::clone(&bed.local.machine.lock().engine);
    // Without a quota nothing is merged: as if the process had ended before.
    let before = Bed::on(Machine::on(Arc::clone(&engine)), None);
    compact(&before, true).await;
    assert!(!before.node.view().is_sweeping());
    let after = Bed::on(Machine::on(engine), Some(QUOTA_BYTES));
    assert!(after.node.is_out_of_space());
    until_there_is_space(&after).await;
}
