//! Which watch streams the server ends by itself, and when.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, select_all};
use h2::client::{ResponseFuture, SendRequest};
use prost::Message;
use standby_etcd::memory::Memory;
use standby_etcd::server::ServerOptions;
use standby_etcd::services::node::RequestLimits;
use standby_etcd::state::EtcdState;
use standby_interface::Bypasses;
use standby_interface::limits::{MEMORY_MIN_BYTES, SERVICE_UPDATE};
use standby_store::engine::MemoryEngine;
use tokio::time::timeout;
use tonic::Status;

use super::*;

const TIMEOUT: Duration = Duration::from_mins(2);

async fn start(memory: Memory, options: ServerOptions, tls: Option<EndpointTls>) -> LocalServer {
    let state = EtcdState::open_within(Arc::new(MemoryEngine::default()), memory).unwrap();
    LocalServer::serve(state, options, RequestLimits::default(), tls).await
}

/// Opens `count` streams on a new connection.
async fn open_streams(server: &LocalServer, count: usize) -> Vec<Streaming<WatchResponse>> {
    let channel = connect(server).await;
    let mut streams = Vec::new();
    for _ in 0..count {
        let mut stream = watch(channel.clone(), None).await.unwrap();
        assert!(stream.message().await.unwrap().unwrap().created);
        streams.push(stream);
    }
    streams
}

/// Stops the clock, and moves it ahead by `duration`.
async fn skip(duration: Duration) {
    tokio::time::pause();
    tokio::time::sleep(duration).await;
}

#[tokio::test]
async fn growing_keys_take_watch_streams_only_from_the_connections_that_hold_the_most() {
    let memory = Memory::new(Some(MEMORY_MIN_BYTES));
    let server = start(memory.clone(), ServerOptions::default(), None).await;
    let mut modest = open_streams(&server, 1).await;
    modest.extend(open_streams(&server, 100).await);
    let mut leaked = open_streams(&server, 1_400).await;
    leaked.extend(open_streams(&server, 1_400).await);
    let mut kv = KvClient::new(connect(&server).await);
    memory.record_sample(85 << 20);
    let mut long_keys = (0..).map(|number| put(&format!("{number}{}", "x".repeat(1 << 20))));
    while memory.state_bytes() < 31 << 20 {
        kv.put(long_keys.next().unwrap()).await.unwrap();
    }
    let ends = leaked.iter_mut().map(|stream| Box::pin(stream.message()));
    let (first, ..) = timeout(TIMEOUT, select_all(ends)).await.unwrap();
    assert_eq!(first.unwrap_err().message(), "etcdserver: server stopped");

    kv.put(put("a")).await.unwrap();
    for next in join_all(modest.iter_mut().map(Streaming::message)).await {
        assert_eq!(next.unwrap().unwrap().events.len(), 1);
    }
}

async fn begin_call(
    calls: &SendRequest<Bytes>,
    method: &str,
) -> (ResponseFuture, h2::SendStream<Bytes>) {
    let head = http::Request::post(format!("https://{RELAY}/etcdserverpb.{method}"));
    let head = head.header("content-type", "application/grpc").body(());
    let mut calls = calls.clone().ready().await.unwrap();
    calls.send_request(head.unwrap(), false).unwrap()
}

fn frame(message: &impl Message) -> Bytes {
    let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
    [&[0][..], &length, &message.encode_to_vec()]
        .concat()
        .into()
}

async fn final_status(mut body: h2::RecvStream) -> Status {
    while body.data().await.transpose().unwrap().is_some() {}
    Status::from_header_map(&body.trailers().await.unwrap().unwrap()).unwrap()
}

#[tokio::test]
async fn a_client_that_is_sent_back_to_its_relay_loses_its_watches_at_once_but_no_request() {
    let (trusted, config) = certificate();
    let tls = EndpointTls {
        config: Arc::new(move |_| Arc::clone(&config)),
        identify: Arc::new(|_| ClientIdentity::default()),
        trust: standby_interface::tls::Trust::default(),
        allows_plaintext: false,
    };
    let bypasses = Bypasses::default();
    tokio::spawn(bypasses.clone().run(Duration::ZERO));
    bypasses.set_hosts(["host".to_owned()].into());
    let options = ServerOptions {
        bypasses: bypasses.clone(),
        ..ServerOptions::default()
    };
    let server = start(Memory::default(), options, Some(tls)).await;
    let stream = tls_to(RELAY, &server.url, &trusted, b"h2").await.unwrap();
    let (calls, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let (put_response, mut put_body) = begin_call(&calls, "KV/Put").await;
    let (watch_response, _watch_body) = begin_call(&calls, "Watch/Watch").await;
    let events = watch_response.await.unwrap().into_body();
    let (renewals, _renewals_body) = begin_call(&calls, "Lease/LeaseKeepAlive").await;
    let renewals = renewals.await.unwrap().into_body();

    bypasses.set_hosts([].into());
    skip(SERVICE_UPDATE + Duration::from_millis(10)).await;
    // A running blocking task keeps the clock stopped, so the grace period cannot end.
    let (running, finished) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || finished.recv_timeout(TIMEOUT));
    let status = final_status(events).await;
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
    assert!(calls.ready().await.unwrap_err().is_go_away());
    drop(running);
    // The put stands for any long call, such as a snapshot.
    tokio::time::sleep(Duration::from_mins(1)).await;
    tokio::time::resume();
    assert_eq!(final_status(renewals).await.code(), Code::Unavailable);
    put_body.send_data(frame(&put("a")), true).unwrap();
    let response = put_response.await.unwrap().into_body();
    assert_eq!(final_status(response).await.code(), Code::Ok);
}

#[tokio::test]
async fn a_suspended_watcher_and_an_idle_http_client_keep_their_connections() {
    let server = LocalServer::start().await;
    let (calls, mut connection) = h2::client::handshake(tcp(&server.url).await).await.unwrap();
    let (response, mut requests) = begin_call(&calls, "Watch/Watch").await;
    let mut responses = tokio::select! {
        response = response => response.unwrap().into_body(),
        end = &mut connection => panic!("{end:?}"),
    };
    let mut idle = tcp(&server.url).await;
    idle.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    while idle.read_u8().await.unwrap() != b'}' {}

    // A connection that is not polled answers no ping, like that of a stopped process.
    skip(Duration::from_mins(5)).await;
    tokio::time::resume();

    assert!(get(idle, "/version").await.starts_with("HTTP/1.1 200"));
    tokio::spawn(connection);
    let create = RequestUnion::CreateRequest(WatchCreateRequest::default());
    let request = WatchRequest {
        request_union: Some(create),
    };
    requests.send_data(frame(&request), false).unwrap();
    let message = responses.data().await.unwrap().unwrap();
    assert!(WatchResponse::decode(&message[5..]).unwrap().created);
}

#[tokio::test]
async fn a_client_that_names_its_relay_only_in_requests_is_sent_back_too() {
    let options = ServerOptions::default();
    let bypasses = options.bypasses.clone();
    tokio::spawn(bypasses.clone().run(Duration::ZERO));
    bypasses.set_hosts(["host".to_owned()].into());
    let server = start(Memory::default(), options, None).await;
    let (calls, connection) = h2::client::handshake(tcp(&server.url).await).await.unwrap();
    tokio::spawn(connection);
    let (response, _requests) = begin_call(&calls, "Watch/Watch").await;
    let events = response.await.unwrap().into_body();
    bypasses.set_hosts([].into());
    let status = timeout(TIMEOUT, final_status(events)).await.unwrap();
    assert_eq!(status.code(), Code::Unavailable);
}
