//! A client of one server under test. It performs steps and normalizes the responses for
//! comparison.

use std::collections::BTreeSet;
use std::fmt::Debug;

use standby_etcd::pb::etcdserverpb as pb;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_etcd::pb::etcdserverpb::lease_client::LeaseClient;
use standby_etcd::pb::etcdserverpb::response_op::Response as OpResponse;
use standby_etcd::pb::etcdserverpb::watch_client::WatchClient;
use standby_etcd::pb::mvccpb::KeyValue;
use tonic::Status;

use super::json_channel::{self, Channel, Transport};
use super::op::{Op, SERVER_CHOSEN_LEASES};
use super::watch_stream::Stream;

/// The client's message size limit, far above any response in these tests.
const MESSAGE_BYTES: usize = 64 << 20;

/// A step's normalized response.
#[derive(Clone, Debug, PartialEq)]
pub struct NormalizedResponse {
    /// The header's revision, or 0.
    pub revision: i64,
    pub text: String,
}

/// A server under comparison.
pub struct Client {
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    watch: WatchClient<Channel>,
    pub streams: Vec<Stream>,
    /// The lease IDs that the server chose.
    chosen_leases: Vec<i64>,
}

impl Client {
    /// Connects and opens `streams` watch streams.
    pub async fn connect(url: &str, transport: Transport, streams: usize) -> Self {
        let channel = json_channel::connect(url, transport).await;
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES);
        let lease = LeaseClient::new(channel.clone());
        let watch = WatchClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        let mut client = Self {
            kv,
            lease,
            watch,
            streams: Vec::new(),
            chosen_leases: Vec::new(),
        };
        for _ in 0..streams {
            let stream = client.open_stream().await;
            client.streams.push(stream);
        }
        client
    }

    /// Opens one more watch stream.
    pub async fn open_stream(&mut self) -> Stream {
        Stream::open(&mut self.watch).await
    }

    /// Performs a step that has a single response.
    pub async fn perform(&mut self, op: &Op) -> NormalizedResponse {
        let chosen = self.chosen_leases.clone();
        let lease = |name: i64| real_lease(&chosen, name);
        match op {
            Op::Put(put) => {
                let mut response = self.kv.put(put.request(&lease)).await.map(unwrap);
                if let Ok(put) = &mut response {
                    self.rename(put.prev_kv.as_mut());
                }
                normalize(response, |put| &mut put.header)
            }
            Op::Delete(delete) => {
                let mut response = self.kv.delete_range(delete.request()).await.map(unwrap);
                if let Ok(deleted) = &mut response {
                    self.rename(&mut deleted.prev_kvs);
                }
                normalize(response, |deleted| &mut deleted.header)
            }
            Op::Range(range) => {
                let mut response = self.kv.range(range.request()).await.map(unwrap);
                if let Ok(range) = &mut response {
                    self.rename_range(&mut range.kvs);
                }
                normalize(response, |range| &mut range.header)
            }
            Op::RangeStream(range) => {
                let mut response = self.range_stream(range.request()).await;
                if let Ok(response) = &mut response {
                    self.rename_range(&mut response.kvs);
                    // etcd does not count keys beyond the limit when the range is open-ended.
                    if range.end == "\0" && response.more {
                        response.count = 0;
                    }
                }
                normalize(response, |range| &mut range.header)
            }
            Op::Txn(txn) => {
                let mut response = self.kv.txn(txn.request(&lease)).await.map(unwrap);
                if let Ok(txn) = &mut response {
                    self.rename_txn(txn);
                }
                normalize(response, |txn| &mut txn.header)
            }
            Op::Compact { revision, physical } => {
                let request = pb::CompactionRequest {
                    revision: *revision,
                    physical: *physical,
                };
                normalize(self.kv.compact(request).await.map(unwrap), |response| {
                    &mut response.header
                })
            }
            Op::Grant { .. } | Op::Revoke { .. } | Op::KeepAlive { .. } => {
                self.change_lease(op).await
            }
            Op::TimeToLive { .. } | Op::Leases => self.query_leases(op).await,
            Op::Watch { .. } | Op::CancelWatch { .. } | Op::Progress { .. } => {
                unreachable!("watch steps have several responses")
            }
        }
    }

    async fn query_leases(&mut self, op: &Op) -> NormalizedResponse {
        let chosen = self.chosen_leases.clone();
        let lease = |name: i64| real_lease(&chosen, name);
        match op {
            Op::TimeToLive { lease: name, keys } => {
                let request = pb::LeaseTimeToLiveRequest {
                    id: lease(*name),
                    keys: *keys,
                };
                let mut response = self.lease.lease_time_to_live(request).await.map(unwrap);
                if let Ok(response) = &mut response {
                    response.id = *name;
                    // The remaining TTL depends on timing, and etcd lists keys in no particular
                    // order.
                    if (1..=response.granted_ttl).contains(&response.ttl) {
                        response.ttl = response.granted_ttl;
                    }
                    response.keys.sort();
                }
                normalize(response, |response| &mut response.header)
            }
            Op::Leases => {
                let request = pb::LeaseLeasesRequest {};
                let mut response = self.lease.lease_leases(request).await.map(unwrap);
                if let Ok(response) = &mut response {
                    for lease in &mut response.leases {
                        lease.id = self.lease_name(lease.id);
                    }
                    // etcd orders leases by expiry, to the nanosecond.
                    response.leases.sort_by_key(|lease| lease.id);
                }
                normalize(response, |response| &mut response.header)
            }
            _ => unreachable!("not a lease query"),
        }
    }

    async fn change_lease(&mut self, op: &Op) -> NormalizedResponse {
        match op {
            Op::Grant { ttl_s, lease } => {
                let request = pb::LeaseGrantRequest {
                    ttl: *ttl_s,
                    id: *lease,
                };
                let mut response = self.lease.lease_grant(request).await.map(unwrap);
                if let Ok(response) = &mut response
                    && *lease == 0
                {
                    self.chosen_leases.push(response.id);
                    response.id = self.lease_name(response.id);
                }
                normalize(response, |response| &mut response.header)
            }
            Op::Revoke { lease } => {
                let request = pb::LeaseRevokeRequest {
                    id: real_lease(&self.chosen_leases, *lease),
                };
                normalize(
                    self.lease.lease_revoke(request).await.map(unwrap),
                    |response| &mut response.header,
                )
            }
            Op::KeepAlive { lease } => {
                let request = pb::LeaseKeepAliveRequest {
                    id: real_lease(&self.chosen_leases, *lease),
                };
                let response =
                    self.keep_alive(request)
                        .await
                        .map(|response| pb::LeaseKeepAliveResponse {
                            id: *lease,
                            ..response
                        });
                normalize(response, |response| &mut response.header)
            }
            _ => unreachable!("not a lease change"),
        }
    }

    async fn keep_alive(
        &mut self,
        request: pb::LeaseKeepAliveRequest,
    ) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let requests = tokio_stream::once(request);
        let mut responses = self.lease.lease_keep_alive(requests).await?.into_inner();
        responses
            .message()
            .await?
            .ok_or_else(|| Status::unknown("the stream ended without a response"))
    }

    /// Merges a range stream's messages into one response.
    async fn range_stream(
        &mut self,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        let mut messages = self.kv.range_stream(request).await?.into_inner();
        let mut whole = pb::RangeResponse::default();
        while let Some(message) = messages.message().await? {
            let part = message.range_response.unwrap_or_default();
            assert!(whole.header.is_none(), "only the last message has a header");
            let mut kvs = std::mem::take(&mut whole.kvs);
            kvs.extend(part.kvs);
            whole = pb::RangeResponse { kvs, ..part };
        }
        Ok(whole)
    }

    fn lease_name(&self, id: i64) -> i64 {
        match self.chosen_leases.iter().position(|chosen| *chosen == id) {
            Some(at) => {
                SERVER_CHOSEN_LEASES + i64::try_from(at).expect("the lease count fits in i64")
            }
            None => id,
        }
    }

    fn rename<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for kv in kvs {
            kv.lease = self.lease_name(kv.lease);
        }
    }

    /// etcd 3.7 omits the leases of a keys-only range (etcd#22209), so those are not compared.
    fn rename_range(&self, kvs: &mut [KeyValue]) {
        if kvs.iter().all(|kv| kv.value.is_empty()) {
            for kv in kvs {
                kv.lease = 0;
            }
        } else {
            self.rename(kvs);
        }
    }

    fn rename_txn(&self, txn: &mut pb::TxnResponse) {
        for op in &mut txn.responses {
            match &mut op.response {
                Some(OpResponse::ResponseRange(range)) => self.rename_range(&mut range.kvs),
                Some(OpResponse::ResponsePut(put)) => self.rename(put.prev_kv.as_mut()),
                Some(OpResponse::ResponseDeleteRange(deleted)) => {
                    self.rename(&mut deleted.prev_kvs);
                }
                Some(OpResponse::ResponseTxn(nested)) => self.rename_txn(nested),
                None => {}
            }
        }
    }

    /// Returns one watch's events and its compaction, normalized for comparison.
    pub fn normal_events(
        &self,
        stream: usize,
        watch_id: i64,
        nth: usize,
        prev_kv: bool,
        unreadable: &BTreeSet<i64>,
    ) -> Vec<String> {
        let log = self.streams[stream].log.borrow();
        let mut seen = log.watches[&watch_id][nth].clone();
        for event in &mut seen.events {
            self.rename(event.kv.as_mut());
            self.rename(event.prev_kv.as_mut());
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            // etcd shares one event among its watchers, so those that did not request `prev_kv` may
            // get it too. It also reads `prev_kv` late, when it may already be compacted.
            if !prev_kv || unreadable.contains(&revision) {
                event.prev_kv = None;
            }
        }
        let events = seen.events.iter().map(|event| format!("{event:#?}"));
        events
            .chain(seen.compacted.iter().map(|end| format!("{end:?}")))
            .collect()
    }
}

fn real_lease(chosen: &[i64], name: i64) -> i64 {
    let at = usize::try_from(name - SERVER_CHOSEN_LEASES).ok();
    at.and_then(|at| chosen.get(at)).copied().unwrap_or(name)
}

fn unwrap<T>(response: tonic::Response<T>) -> T {
    response.into_inner()
}

/// Renders a response as text, without the header fields that differ between any two clusters.
fn normalize<T: Debug>(
    response: Result<T, Status>,
    header: impl Fn(&mut T) -> &mut Option<pb::ResponseHeader>,
) -> NormalizedResponse {
    match response {
        Ok(mut response) => {
            let mut revision = 0;
            if let Some(header) = header(&mut response) {
                revision = header.revision;
                *header = pb::ResponseHeader {
                    revision,
                    ..pb::ResponseHeader::default()
                };
            }
            NormalizedResponse {
                revision,
                text: format!("{response:#?}"),
            }
        }
        Err(status) => {
            let text = format!("{:?}: {}", status.code(), status.message());
            NormalizedResponse { revision: 0, text }
        }
    }
}
