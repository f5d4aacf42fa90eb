use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::WatchParams;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};

use super::*;
use crate::limits::WATCH_SECONDS;

#[tokio::test(start_paused = true)]
async fn unanswered_watch_times_out_later_than_an_idle_one() {
    // `main` does this at startup. Another test may have installed the provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("valid address");
    let url = format!("http://{address}").parse().expect("valid address");
    let clients = Clients::new(Config::new(url)).expect("clients");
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
