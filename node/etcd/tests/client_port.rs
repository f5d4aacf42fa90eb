//! Tests the client port from a client's side: HTTP and gRPC on one listener, TLS rotation, health,
//! and closing connections.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod gateway;
mod gzip;
mod listing;
mod real_clients;
mod waiting;
mod watch_streams;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use rustls::{RootCertStore, ServerConfig};
use standby_etcd::pb::etcdserverpb::alarm_request::AlarmAction;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_etcd::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use standby_etcd::pb::etcdserverpb::watch_client::WatchClient;
use standby_etcd::pb::etcdserverpb::watch_request::RequestUnion;
use standby_etcd::pb::etcdserverpb::{
    AlarmRequest, AlarmType, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use standby_etcd::server::{ALPN_PROTOCOLS, Endpoint, EndpointTls, TlsSource, Traffic};
use standby_interface::{ClientIdentity, Listener, Role};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_stream::StreamExt as _;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::LocalServer;

async fn connect(server: &LocalServer) -> Channel {
    Channel::from_shared(server.url.clone())
        .unwrap()
        .connect()
        .await
        .unwrap()
}

async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

async fn tcp(url: &str) -> TcpStream {
    TcpStream::connect(url.trim_start_matches("http://"))
        .await
        .unwrap()
}

async fn watch(
    channel: Channel,
    metadata: Option<&'static str>,
) -> tonic::Result<Streaming<WatchResponse>> {
    let create = WatchCreateRequest {
        key: "a".into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // Send one request and keep the stream open.
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let mut request = Request::new(requests);
    if let Some(name) = metadata {
        request.metadata_mut().insert(name, "true".parse().unwrap());
    }
    Ok(WatchClient::new(channel).watch(request).await?.into_inner())
}

fn put(key: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        ..PutRequest::default()
    }
}

#[tokio::test]
async fn http_and_grpc_share_the_plain_port() {
    let server = LocalServer::start().await;
    let response = get(tcp(&server.url).await, "/version").await;
    assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
    assert!(
        response.ends_with(r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#)
    );
    let response = get(tcp(&server.url).await, "/readyz?verbose").await;
    assert!(response.contains("[+]linearizable_read ok"), "{response}");
    let mut kv = KvClient::new(connect(&server).await);
    kv.put(put("a")).await.unwrap();
    let response = get(tcp(&server.url).await, "/metrics").await;
    assert!(
        response.contains("etcd_debugging_mvcc_watcher_total 0"),
        "{response}"
    );
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_closed() {
    let server = LocalServer::start().await;
    let mut silent = tcp(&server.url).await;
    let day = std::time::Duration::from_hours(24);
    let closed = tokio::time::timeout(day, silent.read(&mut [0])).await;
    // Either EOF or a reset is fine.
    assert_eq!(
        closed
            .expect("the server closes the connection")
            .unwrap_or(0),
        0
    );
}

#[tokio::test]
async fn unknown_method_is_unimplemented_and_named_in_the_error() {
    let server = LocalServer::start().await;
    let mut grpc = tonic::client::Grpc::new(connect(&server).await);
    grpc.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static("/example.Other/Call");
    let codec = tonic_prost::ProstCodec::<RangeRequest, RangeRequest>::default();
    let request = Request::new(RangeRequest::default());
    let status = grpc.unary(request, path, codec).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert!(
        status.message().contains("/example.Other/Call"),
        "{}",
        status.message()
    );
}

/// The name of a relay's Service.
const RELAY: &str = "db-relay";

/// A self-signed certificate for localhost and [`RELAY`], and a server configuration that uses it.
fn certificate() -> (CertificateDer<'static>, Arc<ServerConfig>) {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(["localhost".to_owned(), RELAY.to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(signing_key.serialize_der());
    let mut config = standby_interface::tls::server_builder()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key.into())
        .unwrap();
    config.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    (cert.der().clone(), Arc::new(config))
}

/// Connects over TLS, trusting `trusted` and offering one ALPN protocol.
async fn tls(
    url: &str,
    trusted: &CertificateDer<'static>,
    protocol: &[u8],
) -> std::io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    tls_to("localhost", url, trusted, protocol).await
}

/// Like [`tls`], and asks for the server `name`.
async fn tls_to(
    name: &'static str,
    url: &str,
    trusted: &CertificateDer<'static>,
    protocol: &[u8],
) -> std::io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).unwrap();
    let mut config = standby_interface::tls::client_builder()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    let name = ServerName::try_from(name).unwrap();
    TlsConnector::from(Arc::new(config))
        .connect(name, tcp(url).await)
        .await
}

#[tokio::test]
async fn tls_offers_both_protocols_and_picks_up_a_rotated_certificate() {
    let server = LocalServer::start().await;
    let (first, config) = certificate();
    let current = Arc::new(Mutex::new(config));
    let given = Arc::clone(&current);
    let source: TlsSource = Arc::new(move |_| Arc::clone(&given.lock()));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = listener.local_addr().unwrap().to_string();
    let shutdown = CancellationToken::new();
    let port = standby_etcd::server::ClientServer::new(
        standby_etcd::server::CloseSignals::default(),
        standby_etcd::memory::Memory::default(),
        None,
    );
    let service = tower::service_fn(async |_| {
        Ok(http::Response::new(tonic::body::Body::new(
            "hello".to_owned(),
        )))
    });
    let until = shutdown.clone();
    let endpoint = Endpoint {
        tls: Some(EndpointTls {
            config: source,
            identify: Arc::new(|_| ClientIdentity::default()),
            trust: standby_interface::tls::Trust::default(),
            allows_plaintext: false,
        }),
        listener: Listener::Tcp(listener),
        traffic: Traffic::All,
    };
    let serving = tokio::spawn(async move { port.serve(endpoint, service, until).await });

    for protocol in ALPN_PROTOCOLS {
        let stream = tls(&url, &first, protocol).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(protocol));
    }
    let stream = tls(&url, &first, b"http/1.1").await.unwrap();
    assert!(get(stream, "/").await.ends_with("hello"));

    let (second, config) = certificate();
    *current.lock() = config;
    assert!(
        tls(&url, &first, b"h2").await.is_err(),
        "the old certificate is still served"
    );
    tls(&url, &second, b"h2").await.unwrap();
    shutdown.cancel();
    serving.await.unwrap();
    drop(server);
}

#[tokio::test]
async fn close_all_ends_existing_streams_and_accepts_new_connections() {
    let server = LocalServer::start().await;
    let channel = connect(&server).await;
    let mut stream = watch(channel, None).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created);
    server.server.close_all().await;
    let status = stream.message().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(status.message(), "etcdserver: server stopped");
    let mut kv = KvClient::new(connect(&server).await);
    kv.put(put("a")).await.unwrap();
    let mut stream = watch(connect(&server).await, None).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created);
}

/// Returns a channel to the server and a count of its connection attempts.
async fn counted(server: &LocalServer) -> (Channel, Arc<AtomicUsize>) {
    let connected = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connected);
    let url = server.url.clone();
    let connector = tower::service_fn(move |_: http::Uri| {
        count.fetch_add(1, Ordering::Relaxed);
        let url = url.clone();
        async move { Ok::<_, std::io::Error>(TokioIo::new(tcp(&url).await)) }
    });
    let endpoint = Channel::from_shared(server.url.clone()).unwrap();
    let channel = endpoint.connect_with_connector(connector).await.unwrap();
    (channel, connected)
}

#[tokio::test]
async fn client_that_writes_to_a_follower_is_made_to_reconnect() {
    let server = LocalServer::start().await;
    let (channel, connected) = counted(&server).await;
    let mut kv = KvClient::new(channel);
    // An invalid request does not close the connection.
    kv.put(put("")).await.unwrap_err();
    kv.put(put("a")).await.unwrap();
    assert_eq!(connected.load(Ordering::Relaxed), 1);
    server.replication.set_role(Role::Follower, true);
    let status = kv.put(put("a")).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    server.replication.set_role(Role::Primary, true);
    // Requests sent before the client receives GOAWAY are still served.
    let again = async {
        while connected.load(Ordering::Relaxed) == 1 {
            kv.put(put("a")).await.unwrap();
        }
    };
    let limit = std::time::Duration::from_secs(20);
    tokio::time::timeout(limit, again)
        .await
        .expect("the client reconnects");
}

#[tokio::test]
async fn only_hasleader_watches_are_rejected_without_a_primary() {
    let server = LocalServer::start().await;
    server.replication.set_role(Role::Follower, false);
    let status = watch(connect(&server).await, Some("hasleader"))
        .await
        .unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
    let mut stream = watch(connect(&server).await, None).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created);
    server.replication.set_role(Role::Follower, true);
    watch(connect(&server).await, Some("hasleader"))
        .await
        .unwrap();
}

#[tokio::test]
async fn grpc_health_follows_the_role() {
    let server = LocalServer::start().await;
    let mut health = HealthClient::new(connect(&server).await);
    let request = HealthCheckRequest {
        service: String::new(),
    };
    let mut seen = health.watch(request).await.unwrap().into_inner();
    let mut expect = async |status: ServingStatus| {
        let expected = if status == ServingStatus::Serving {
            1
        } else {
            2
        };
        while seen.message().await.unwrap().unwrap().status != expected {}
    };
    expect(ServingStatus::Serving).await;
    server.replication.set_role(Role::Unassigned, false);
    expect(ServingStatus::NotServing).await;
    server.replication.set_role(Role::Primary, true);
    expect(ServingStatus::Serving).await;
}

#[tokio::test]
async fn half_closed_watch_stream_still_receives_events() {
    let server = LocalServer::start().await;
    let create = WatchCreateRequest {
        key: "a".into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut client = WatchClient::new(connect(&server).await);
    let mut stream = client
        .watch(tokio_stream::once(create))
        .await
        .unwrap()
        .into_inner();
    assert!(stream.message().await.unwrap().unwrap().created);
    KvClient::new(connect(&server).await)
        .put(put("a"))
        .await
        .unwrap();
    assert_eq!(stream.message().await.unwrap().unwrap().events.len(), 1);
}

#[tokio::test]
async fn a_full_disk_is_listed_as_an_alarm() {
    let server = LocalServer::start().await;
    let mut client = MaintenanceClient::new(connect(&server).await);
    let request_for = |action: AlarmAction, alarm: AlarmType| AlarmRequest {
        action: action.into(),
        member_id: 0,
        alarm: alarm.into(),
    };
    let list = request_for(AlarmAction::Get, AlarmType::None);
    let listed = client.alarm(list).await.unwrap().into_inner();
    assert!(listed.header.is_some());
    assert_eq!(listed.alarms, []);
    server.replication.disk_full.store(true, Ordering::Relaxed);
    let listed = client.alarm(list).await.unwrap().into_inner();
    assert_eq!(listed.alarms.len(), 1);
    assert_eq!(listed.alarms[0].alarm(), AlarmType::Nospace);
    let member = listed.header.unwrap().member_id;
    assert_eq!(listed.alarms[0].member_id, member);
    let corrupt = request_for(AlarmAction::Get, AlarmType::Corrupt);
    let listed = client.alarm(corrupt).await.unwrap().into_inner();
    assert_eq!(listed.alarms, []);
    let disarm = request_for(AlarmAction::Deactivate, AlarmType::Nospace);
    let disarmed = client.alarm(disarm).await.unwrap().into_inner();
    assert_eq!(disarmed.alarms, []);
}
