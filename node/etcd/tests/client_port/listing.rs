//! Large ranges, which are written as their clients read them. Each is compared with the response that
//! the state builds whole.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use prost::Message as _;
use serde_json::{Value, json};
use standby_etcd::memory::Memory;
use standby_etcd::pb::etcdserverpb::lease_client::LeaseClient;
use standby_etcd::pb::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, LeaseGrantRequest, RangeResponse,
    RequestOp, TxnRequest, request_op, response_op,
};
use standby_etcd::state::{EtcdState, ReadView};
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_store::engine::MemoryEngine;
use tonic::codec::CompressionEncoding::Gzip;

use super::*;
use crate::support::json as gateway;

const LEASE: i64 = 7;

struct Store {
    server: LocalServer,
    view: ReadView,
    kv: KvClient<Channel>,
}

impl Store {
    /// A store under the smallest memory limit, with `count` keys. Every seventh has a lease.
    async fn with_keys(count: usize, value_bytes: impl Fn(usize) -> usize) -> Self {
        let memory = Memory::new(Some(MEMORY_MIN_BYTES));
        let state = EtcdState::open_within(Arc::new(MemoryEngine::default()), memory).unwrap();
        let view = state.view();
        let server = LocalServer::start_on(state).await;
        let channel = connect(&server).await;
        let grant = LeaseGrantRequest {
            ttl: 3_600,
            id: LEASE,
        };
        LeaseClient::new(channel.clone())
            .lease_grant(grant)
            .await
            .unwrap();
        let mut kv = KvClient::new(channel).max_decoding_message_size(usize::MAX);
        for number in 0..count {
            let request = PutRequest {
                value: vec![number.to_le_bytes()[0]; value_bytes(number)].into(),
                lease: if number % 7 == 0 { LEASE } else { 0 },
                ..put(&format!("k{:05}", number * 7_919 % count))
            };
            kv.put(request).await.unwrap();
        }
        Self { server, view, kv }
    }

    /// Replaces or deletes many keys, so that earlier revisions differ.
    async fn change_keys(&mut self) {
        for number in 0..20 {
            self.kv
                .put(put(&format!("k{:05}", number * 3)))
                .await
                .unwrap();
        }
        let deletion = DeleteRangeRequest {
            key: "k00030".into(),
            range_end: "k00050".into(),
            prev_kv: false,
        };
        self.kv.delete_range(deletion).await.unwrap();
    }

    async fn compact(&mut self) {
        let compaction = CompactionRequest {
            revision: self.view.current_revision(),
            physical: true,
        };
        self.kv.compact(compaction).await.unwrap();
    }

    /// Starts a gRPC call whose response is read only when its body is polled.
    async fn start_range(&self, request: &RangeRequest) -> h2::RecvStream {
        let (mut calls, connection) = h2::client::handshake(tcp(&self.server.url).await)
            .await
            .unwrap();
        tokio::spawn(connection);
        let head = http::Request::post(format!("{}/etcdserverpb.KV/Range", self.server.url));
        let head = head
            .header("content-type", "application/grpc")
            .body(())
            .unwrap();
        let (response, mut body) = calls.send_request(head, false).unwrap();
        let length = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
        let message = [&[0][..], &length, &request.encode_to_vec()].concat();
        body.send_data(message.into(), true).unwrap();
        response.await.unwrap().into_body()
    }
}

async fn read_to_end(mut body: h2::RecvStream) -> Result<Vec<u8>, h2::Error> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        bytes.extend_from_slice(&chunk);
    }
    assert_eq!(body.trailers().await?.unwrap()["grpc-status"], "0");
    Ok(bytes)
}

/// Merges the messages of a `RangeStream`, none of which may hold more than a window and a value.
async fn streamed(kv: &mut KvClient<Channel>, request: &RangeRequest) -> RangeResponse {
    let mut messages = kv.range_stream(request.clone()).await.unwrap().into_inner();
    let mut whole = RangeResponse::default();
    while let Some(message) = messages.message().await.unwrap() {
        assert!(message.encoded_len() < 1_200_000 && whole.header.is_none());
        let part = message.range_response.unwrap().encode_to_vec();
        whole.merge(&part[..]).unwrap();
    }
    whole
}

fn everything() -> RangeRequest {
    RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..RangeRequest::default()
    }
}

/// Sizes from nothing to more than a window.
fn mixed_sizes(number: usize) -> usize {
    if number % 500 == 1 {
        600_000
    } else {
        number % 300
    }
}

fn variants(past_revision: i64) -> Vec<RangeRequest> {
    let changes: [fn(&mut RangeRequest); 9] = [
        |_| {},
        |request| request.limit = 1_024,
        |request| request.limit = 5_000,
        |request| request.keys_only = true,
        |request| request.count_only = true,
        |request| request.range_end = "\0".into(),
        |request| (request.min_mod_revision, request.limit) = (1_500, 700),
        |request| request.max_create_revision = 1,
        // The key of the first large value.
        |request| (request.key, request.range_end) = ("k00221".into(), Bytes::new()),
    ];
    let at = |revision| {
        changes.map(|change| {
            let mut request = RangeRequest {
                revision,
                ..everything()
            };
            change(&mut request);
            request
        })
    };
    [at(0), at(past_revision)].concat()
}

fn assert_same(found: &RangeResponse, expected: &RangeResponse, request: &RangeRequest) {
    let revision = |response: &RangeResponse| response.header.unwrap().revision;
    assert_eq!(revision(found), revision(expected));
    assert_eq!(
        (found.more, found.count),
        (expected.more, expected.count),
        "{request:?}"
    );
    assert!(found.kvs == expected.kvs, "{request:?}");
}

fn assert_same_json(found: &Value, expected: &RangeResponse) {
    let kvs = found["kvs"].as_array().map_or(&[][..], Vec::as_slice);
    let bytes = |field: &Value| STANDARD.decode(field.as_str().unwrap_or_default()).unwrap();
    let pairs = kvs
        .iter()
        .map(|kv| (bytes(&kv["key"]), bytes(&kv["value"])));
    assert!(
        pairs.eq(expected
            .kvs
            .iter()
            .map(|kv| (kv.key.to_vec(), kv.value.to_vec())))
    );
    assert_eq!(found["more"].as_bool().unwrap_or(false), expected.more);
    assert_eq!(
        found["count"].as_str().unwrap_or("0"),
        expected.count.to_string()
    );
}

fn to_json(request: &RangeRequest) -> Value {
    json!({
        "key": STANDARD.encode(&request.key),
        "range_end": STANDARD.encode(&request.range_end),
        "limit": request.limit,
        "revision": request.revision,
        "keys_only": request.keys_only,
        "count_only": request.count_only,
        "min_mod_revision": request.min_mod_revision,
        "max_create_revision": request.max_create_revision,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_form_and_encoding_equals_the_whole_response() {
    let mut store = Store::with_keys(2_566, mixed_sizes).await;
    let requests = variants(store.view.current_revision());
    store.change_keys().await;
    let expected: Vec<_> = requests
        .iter()
        .map(|request| store.view.range(request).unwrap())
        .collect();
    assert_eq!(expected[8].kvs[0].value.len(), 600_000);
    let mut gzip = store
        .kv
        .clone()
        .accept_compressed(Gzip)
        .send_compressed(Gzip);
    for (request, expected) in requests.iter().zip(&expected) {
        let bytes = read_to_end(store.start_range(request).await).await.unwrap();
        let found = RangeResponse::decode(&bytes[5..]).unwrap();
        assert!(
            found.encode_to_vec() == bytes[5..],
            "{request:?} is not canonical"
        );
        assert_same(&found, expected, request);
        assert_same(
            gzip.range(request.clone()).await.unwrap().get_ref(),
            expected,
            request,
        );
        if request.min_mod_revision == 0 && request.max_create_revision == 0 {
            assert_same(&streamed(&mut store.kv, request).await, expected, request);
            assert_same(&streamed(&mut gzip, request).await, expected, request);
        }
        let body = to_json(request).to_string();
        assert_same_json(
            &gateway::post(&store.server.url, "/v3/kv/range", body)
                .await
                .1,
            expected,
        );
    }

    let operation = |range: &RangeRequest| RequestOp {
        request: Some(request_op::Request::RequestRange(range.clone())),
    };
    let txn = TxnRequest {
        success: requests.iter().map(operation).collect(),
        ..TxnRequest::default()
    };
    let found = store.kv.txn(txn).await.unwrap().into_inner();
    assert!(found.succeeded && found.responses.len() == requests.len());
    let operations = requests
        .iter()
        .map(|range| json!({"request_range": to_json(range)}));
    let body = json!({"success": operations.collect::<Vec<_>>()}).to_string();
    let (_, found_json) = gateway::post(&store.server.url, "/v3/kv/txn", body).await;
    for (index, operation) in found.responses.iter().enumerate() {
        let Some(response_op::Response::ResponseRange(range)) = &operation.response else {
            panic!("operation {index} is not a range");
        };
        assert_same(range, &expected[index], &requests[index]);
        assert_same_json(
            &found_json["responses"][index]["response_range"],
            &expected[index],
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_larger_than_the_free_memory_is_served_from_one_window() {
    let mut store = Store::with_keys(300, |_| 400_000).await;
    let request = RangeRequest {
        limit: 10_000,
        ..everything()
    };
    assert!(
        store.view.range(&request).is_err(),
        "the whole response must not fit"
    );
    let mut body = store.start_range(&request).await;
    let budget = store.view.memory().budget();
    let mut bytes = 0;
    while let Some(chunk) = body.data().await.transpose().unwrap() {
        assert!(budget.reserved() < 2 << 20, "{budget:?}");
        body.flow_control().release_capacity(chunk.len()).unwrap();
        bytes += chunk.len();
    }
    assert!(bytes > 300 * 400_000);

    // Small values that come first must not make the messages of the large ones grow.
    for number in 0..700 {
        store.kv.put(put(&format!("k-{number}"))).await.unwrap();
    }
    assert_eq!(streamed(&mut store.kv, &request).await.kvs.len(), 1_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_answers_at_once_and_deletes_after_the_listing() {
    let mut store = Store::with_keys(100, |_| 50_000).await;
    let expected = store.view.range(&everything()).unwrap();
    let stalled = store.start_range(&everything()).await;
    store.change_keys().await;
    store.compact().await;
    assert!(store.view.is_sweeping());
    let bytes = read_to_end(stalled).await.unwrap();
    assert_same(
        &RangeResponse::decode(&bytes[5..]).unwrap(),
        &expected,
        &everything(),
    );
    while store.view.is_sweeping() {
        store.kv.put(put("other")).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defragmentation_neither_awaits_nor_ends_a_listing() {
    let mut store = Store::with_keys(100, |_| 50_000).await;
    let expected = store.view.range(&everything()).unwrap();
    let stalled = store.start_range(&everything()).await;
    store.change_keys().await;
    store.compact().await;
    let mut maintenance = MaintenanceClient::new(connect(&store.server).await);
    maintenance.defragment(DefragmentRequest {}).await.unwrap();
    assert!(store.view.is_sweeping());
    let bytes = read_to_end(stalled).await.unwrap();
    let listed = RangeResponse::decode(&bytes[5..]).unwrap();
    assert_same(&listed, &expected, &everything());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_yields_to_a_full_store_with_a_retryable_reset() {
    let mut store = Store::with_keys(100, |_| 50_000).await;
    let stalled = store.start_range(&everything()).await;
    store.change_keys().await;
    let mut long_keys = (0..).map(|number| put(&format!("{number}{}", "x".repeat(1 << 20))));
    while !store.view.memory().is_full() {
        store.kv.put(long_keys.next().unwrap()).await.unwrap();
    }
    store.compact().await;
    assert!(!store.view.is_sweeping());
    let error = read_to_end(stalled).await.unwrap_err();
    assert_eq!(error.reason(), Some(h2::Reason::REFUSED_STREAM));
}

/// APISIX's workers all read their configuration at once, and parse it as it arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dozen_slow_json_clients_are_all_served() {
    let store = Store::with_keys(700, |_| 10_000).await;
    let expected = store.view.range(&everything()).unwrap();
    let read_slowly = async |_| {
        let request = gateway::request("/v3/kv/range", to_json(&everything()).to_string());
        let mut body = gateway::send(&store.server.url, request).await.into_body();
        let mut bytes = Vec::new();
        let start = tokio::time::Instant::now();
        while let Some(frame) = body.frame().await {
            bytes.extend_from_slice(frame.unwrap().data_ref().unwrap());
            // Two bytes in each microsecond are 2 MB/s.
            tokio::time::sleep_until(start + Duration::from_micros(bytes.len() as u64 / 2)).await;
        }
        bytes
    };
    let responses = futures::future::join_all((0..12).map(read_slowly)).await;
    assert!(responses.iter().all(|bytes| *bytes == responses[0]));
    assert_same_json(&serde_json::from_slice(&responses[0]).unwrap(), &expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_streams_may_fill_the_pool_but_give_way_to_puts_and_keys() {
    let mut store = Store::with_keys(0, |_| 0).await;
    let mut streams = Vec::new();
    let mut channel = connect(&store.server).await;
    let refusal = loop {
        match watch(channel.clone(), None).await {
            Ok(stream) => streams.push(stream),
            Err(status) => break status,
        }
        if streams.len() % 500 == 0 {
            channel = connect(&store.server).await;
        }
    };
    assert_eq!(refusal.message(), "etcdserver: too many requests");
    assert!((7_900..8_100).contains(&streams.len()), "{}", streams.len());
    let puts = (0..100).map(async |_| KvClient::new(channel.clone()).put(put("b")).await);
    futures::future::try_join_all(puts).await.unwrap();

    for number in 0..20 {
        store
            .kv
            .put(put(&format!("{number}{}", "x".repeat(1 << 20))))
            .await
            .unwrap();
    }
    let ends = streams.iter_mut().map(async |stream| {
        loop {
            if let Err(status) = stream.message().await {
                return status.code();
            }
        }
    });
    let mut ends: futures::stream::FuturesUnordered<_> = ends.collect();
    assert_eq!(ends.next().await, Some(Code::Unavailable));
}
