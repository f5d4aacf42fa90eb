use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::WatchParams;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};

use super::*;
use crate::k8s::call::{FAILOVER, call_hedged};
use crate::leader::leadership::Role;
use crate::limits::WATCH_SECONDS;

/// Clients of a server that answers nothing by itself.
async fn clients(leadership: Arc<Leadership>) -> (Clients, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("valid address");
    let url = format!("http://{address}").parse().expect("valid address");
    let clients = Clients::new(Config::new(url), leadership).expect("clients");
    (clients, listener)
}

/// Reads a request, and answers it with an empty object.
async fn answer(connection: &mut TcpStream) {
    let read = connection.read(&mut [0; 4_096]).await.expect("a request");
    assert!(read > 0, "the connection was closed");
    let response = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
    connection.write_all(response).await.expect("a response");
}

#[tokio::test]
async fn a_call_gets_past_a_pool_of_silent_connections() {
    let (clients, listener) = clients(Arc::default()).await;
    let nodes: Api<Node> = Api::all(clients.calls);
    let accept = async || listener.accept().await.expect("a connection").0;
    let count = API_ATTEMPTS_MAX * 2;
    let fill_pool = async {
        let mut silent = join_all((0..count).map(|_| accept())).await;
        join_all(silent.iter_mut().map(answer)).await;
        silent
    };
    let (_, _silent) = tokio::join!(join_all((0..count).map(|_| nodes.get("a"))), fill_pool);

    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            answer(&mut connection).await;
        }
    });
    let read = call_hedged(FAILOVER, "read a host", || nodes.get("a")).await;
    read.expect("a new connection answers");
}

#[tokio::test]
async fn a_suspension_ends_the_calls_in_flight_and_refuses_new_ones_but_spares_the_election() {
    let leadership = Arc::<Leadership>::default();
    let (clients, listener) = clients(leadership.clone()).await;
    let nodes: Api<Node> = Api::all(clients.calls);
    let suspend = async {
        let unanswered = listener.accept().await.expect("a connection");
        leadership.set_role(Role::Suspended);
        unanswered
    };
    let (in_flight, _unanswered) = tokio::join!(nodes.get("a"), suspend);
    for result in [in_flight, nodes.get("a").await] {
        let error = result.expect_err("the call fails").to_string();
        assert!(error.contains("suspended"), "{error}");
    }

    let nodes: Api<Node> = Api::all(clients.election);
    let serve = async { answer(&mut listener.accept().await.expect("a connection").0).await };
    let (read, ()) = tokio::join!(nodes.get("a"), serve);
    read.expect("the election's call is sent");
}

#[tokio::test(start_paused = true)]
async fn unanswered_watch_times_out_later_than_an_idle_one() {
    let (clients, _listener) = clients(Arc::default()).await;
    let nodes: Api<Node> = Api::all(clients.watches);
    let params = WatchParams::default();
    let started = Instant::now();
    let watching = timeout(Duration::from_hours(1), nodes.watch(&params, "1"));
    let result = watching.await.expect("the watch times out");
    assert!(result.is_err(), "the server never responded");
    let after = started.elapsed();
    // kube's own timeout for an idle watch.
    let idle_timeout = Duration::from_secs(u64::from(WATCH_SECONDS) + 5);
    assert!(
        after > idle_timeout && after < idle_timeout * 2,
        "{after:?}"
    );
}
