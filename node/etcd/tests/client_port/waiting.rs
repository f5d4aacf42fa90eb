//! Calls that wait, and what they keep from other clients meanwhile.

use std::time::Duration;

use bytes::Bytes;
use standby_etcd::limits::{INLINE_READ_KEYS, QUEUE_RECHECK_MS};
use standby_etcd::memory::Memory;
use standby_etcd::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use standby_etcd::pb::v3electionpb::election_client::ElectionClient;
use standby_etcd::pb::v3electionpb::{CampaignRequest, LeaderRequest};
use standby_etcd::pb::v3lockpb::LockRequest;
use standby_etcd::pb::v3lockpb::lock_client::LockClient;
use standby_etcd::state::{EtcdState, ReadView};
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::MemoryEngine;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::*;

/// Only a call that hangs takes this long.
const WAIT_LIMIT: Duration = Duration::from_mins(1);
/// A value of this size is not read inline.
const LARGE_VALUE_BYTES: usize = 70_000;

struct Store {
    server: LocalServer,
    view: ReadView,
    channel: Channel,
}

impl Store {
    async fn start() -> Self {
        let memory = Memory::new(Some(MEMORY_MIN_BYTES));
        let state = EtcdState::open_within(Arc::new(MemoryEngine::default()), memory).unwrap();
        let view = state.view();
        let server = LocalServer::start_on(state).await;
        let channel = connect(&server).await;
        Self {
            server,
            view,
            channel,
        }
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    async fn put(&self, key: &str, value_bytes: usize) {
        let request = PutRequest {
            value: vec![0; value_bytes].into(),
            ..put(key)
        };
        self.kv().put(request).await.unwrap();
    }

    async fn delete(&self, key: &'static str, range_end: &'static str) {
        let request = DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            prev_kv: false,
        };
        self.kv().delete_range(request).await.unwrap();
    }

    async fn metric(&self, name: &str) -> usize {
        let metrics = get(tcp(&self.server.url).await, "/metrics").await;
        let value = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
        metrics.lines().find_map(value).unwrap()
    }

    /// Returns once `calls` wait for a change, for which each has a watcher.
    async fn await_waiting(&self, calls: usize) {
        let waiting = async {
            while self.metric("etcd_debugging_mvcc_watcher_total").await != calls {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = timeout(WAIT_LIMIT, waiting).await;
        waited.expect("every call gets its reads done");
    }

    /// Checks that the whole budget is free, and that another client can list.
    async fn assert_nothing_is_held(&self) {
        assert_eq!(self.view.memory().budget().reserved(), 0);
        self.put("listed", LARGE_VALUE_BYTES).await;
        let request = RangeRequest {
            key: "list".into(),
            range_end: "lisu".into(),
            ..RangeRequest::default()
        };
        let mut other = KvClient::new(connect(&self.server).await);
        let listed = timeout(WAIT_LIMIT, other.range(request)).await.unwrap();
        let value = &listed.unwrap().into_inner().kvs[0].value;
        assert_eq!(value.len(), LARGE_VALUE_BYTES);
    }
}

fn more_than_the_turns() -> usize {
    std::thread::available_parallelism().unwrap().get() + 2
}

fn leader_of(name: impl Into<Bytes>) -> LeaderRequest {
    LeaderRequest { name: name.into() }
}

fn campaign(value_bytes: usize) -> CampaignRequest {
    CampaignRequest {
        name: "e".into(),
        lease: 0,
        value: vec![0; value_bytes].into(),
    }
}

#[tokio::test]
async fn waiters_in_a_long_queue_keep_no_turn() {
    let store = Store::start().await;
    for number in 0..=INLINE_READ_KEYS {
        store.put(&format!("job/x{number}"), 0).await;
    }
    let mut waiters = JoinSet::new();
    for _ in 0..more_than_the_turns() {
        let mut locks = LockClient::new(store.channel.clone());
        let name = "job".into();
        waiters.spawn(async move { locks.lock(LockRequest { name, lease: 0 }).await });
    }
    store.await_waiting(waiters.len()).await;
    store.assert_nothing_is_held().await;
    store.delete("job/x", "job/y").await;
    let first = timeout(WAIT_LIMIT, waiters.join_next()).await.unwrap();
    first.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn observers_that_find_the_same_leader_after_a_compaction_keep_no_turn() {
    let store = Store::start().await;
    store.put("e/leader", LARGE_VALUE_BYTES).await;
    let mut observers = Vec::new();
    for _ in 0..more_than_the_turns() {
        let mut elections = ElectionClient::new(store.channel.clone());
        let observed = elections.observe(leader_of("e")).await;
        observers.push(observed.unwrap().into_inner());
    }
    for observer in &mut observers {
        observer.message().await.unwrap().unwrap();
    }
    store.await_waiting(observers.len()).await;
    store.put("other", 0).await;
    let compaction = CompactionRequest {
        revision: store.view.current_revision(),
        physical: true,
    };
    store.kv().compact(compaction).await.unwrap();
    // Each observer notices the compaction at its next check, and reads the leader again.
    tokio::time::pause();
    tokio::time::advance(Duration::from_millis(QUEUE_RECHECK_MS + 1)).await;
    tokio::time::resume();
    store.await_waiting(observers.len()).await;
    store.assert_nothing_is_held().await;
    store.put("e/leader", 1).await;
    for observer in &mut observers {
        let changed = timeout(WAIT_LIMIT, observer.message()).await.unwrap();
        assert_eq!(changed.unwrap().unwrap().kv.unwrap().value.len(), 1);
    }
}

#[tokio::test]
async fn a_candidate_with_a_large_value_waits_without_the_budget_and_wins() {
    let store = Store::start().await;
    store.put("e/leader", LARGE_VALUE_BYTES).await;
    let mut elections = ElectionClient::new(store.channel.clone());
    let candidate = async move { elections.campaign(campaign(LARGE_VALUE_BYTES)).await };
    let candidate = tokio::spawn(candidate);
    store.await_waiting(1).await;
    store.assert_nothing_is_held().await;
    store.delete("e/leader", "").await;
    let won = timeout(WAIT_LIMIT, candidate).await.unwrap();
    assert!(won.unwrap().unwrap().into_inner().leader.is_some());
}
