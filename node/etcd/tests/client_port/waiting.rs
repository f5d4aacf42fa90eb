//! Calls that wait, and what they keep from other clients meanwhile.

use std::time::Duration;

use bytes::Bytes;
use standby_etcd::error::EtcdError;
use standby_etcd::limits::{INLINE_READ_KEYS, QUEUE_RECHECK_MS};
use standby_etcd::memory::Memory;
use standby_etcd::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use standby_etcd::pb::v3electionpb::election_client::ElectionClient;
use standby_etcd::pb::v3electionpb::{CampaignRequest, LeaderRequest};
use standby_etcd::pb::v3lockpb::LockRequest;
use standby_etcd::pb::v3lockpb::lock_client::LockClient;
use standby_etcd::state::{EtcdState, ReadView};
use standby_interface::Limit;
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::MemoryEngine;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::*;

/// Only a call that hangs takes this long.
const WAIT_LIMIT: Duration = Duration::from_mins(1);
/// A value of this size is not read inline.
const LARGE_VALUE_BYTES: usize = 70_000;
/// A request of this size is below the default limit.
const LARGE_REQUEST_BYTES: usize = 1_000 << 10;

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

    async fn await_metric(&self, name: &str, is_expected: impl Fn(usize) -> bool) {
        let polling = async {
            while !is_expected(self.metric(name).await) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(WAIT_LIMIT, polling).await.expect(name);
    }

    /// Returns once `calls` wait for a change, for which each has a watcher.
    async fn await_waiting(&self, calls: usize) {
        let name = "etcd_debugging_mvcc_watcher_total";
        self.await_metric(name, |watchers| watchers == calls).await;
    }

    /// Checks that `copies` of a large request are charged until `call` is dropped.
    async fn assert_charged_during<T>(&self, call: T, copies: usize) {
        let name = "standby_etcd_client_memory_bytes";
        let charged = self.metric(name).await;
        assert!(charged >= copies * LARGE_REQUEST_BYTES, "{charged}");
        drop(call);
        let is_released = |bytes| bytes < LARGE_REQUEST_BYTES / 2;
        self.await_metric(name, is_released).await;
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

#[tokio::test]
async fn a_waiting_candidate_is_charged_for_its_value() {
    let store = Store::start().await;
    store.put("e/leader", 0).await;
    let mut elections = ElectionClient::new(store.channel.clone());
    let mut candidate = JoinSet::new();
    candidate.spawn(async move { elections.campaign(campaign(LARGE_REQUEST_BYTES)).await });
    store.await_waiting(1).await;
    store.assert_charged_during(candidate, 1).await;
}

#[tokio::test]
async fn an_observer_is_charged_for_the_key_of_its_leader() {
    let store = Store::start().await;
    let key = format!("e/{}", "x".repeat(LARGE_REQUEST_BYTES));
    store.put(&key, 0).await;
    let mut elections = ElectionClient::new(store.channel.clone());
    let mut observer = elections.observe(leader_of("e")).await.unwrap();
    observer.get_mut().message().await.unwrap().unwrap();
    store.await_waiting(1).await;
    store.assert_charged_during(observer, 2).await;
}

#[tokio::test]
async fn a_stream_is_charged_for_the_buffer_of_its_largest_request() {
    let store = Store::start().await;
    let create = WatchCreateRequest {
        key: vec![b'z'; LARGE_REQUEST_BYTES].into(),
        range_end: "a".into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let channel = connect(&store.server).await;
    let mut stream = WatchClient::new(channel).watch(requests).await.unwrap();
    // The range is empty, so the stream has no watcher to be charged for.
    assert!(stream.get_mut().message().await.unwrap().unwrap().canceled);
    let charged = store.metric("standby_etcd_client_memory_bytes").await;
    assert!(charged >= LARGE_REQUEST_BYTES, "{charged}");
}

#[tokio::test]
async fn observers_of_long_names_are_refused_before_they_fill_the_memory() {
    let store = Store::start().await;
    let name = Bytes::from(vec![b'x'; LARGE_REQUEST_BYTES]);
    let mut elections = ElectionClient::new(store.channel.clone());
    let mut observers = Vec::new();
    let refusal = loop {
        match elections.observe(leader_of(name.clone())).await {
            Ok(observer) => observers.push(observer),
            Err(status) => break status,
        }
        // Each has both ends of its range, and its watch has them again.
        let held_bytes = 4 * observers.len() * LARGE_REQUEST_BYTES;
        assert!((held_bytes as u64) < MEMORY_MIN_BYTES);
    };
    assert!(observers.len() > 1, "{refusal}");
    let expected = EtcdError::TooManyRequests(Limit::RequestMemory);
    assert_eq!(refusal.message(), expected.to_string());
    let mut other = KvClient::new(connect(&store.server).await);
    other.put(put("a")).await.unwrap();
}
