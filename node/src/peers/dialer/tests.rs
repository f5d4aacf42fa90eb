//! Dialer tests, over loopback.

use super::*;
use crate::peers::network::Tcp;
use crate::peers::testing::context;
use tokio::net::TcpListener;

/// Enough yields for a woken task to have run.
const ROUNDS: usize = 32;

fn addresses(peers: &[(&str, &TcpListener)]) -> (Vec<PeerAddress>, String) {
    let peers = peers.iter().map(|(name, listener)| PeerAddress {
        name: (*name).into(),
        peer: listener.local_addr().expect("local address").to_string(),
        client_url: String::new(),
        ha_url: String::new(),
    });
    (peers.collect(), String::new())
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("bind a port")
}

#[tokio::test]
async fn reconnects_only_when_the_primary_address_changes() {
    let first = listener().await;
    let second = listener().await;
    let other = listener().await;
    let (context, mut inbox) = context();
    let (_follow, follow_rx) = watch::channel(Some(NodeId::new("p", "1")));
    let (known, addresses_rx) = watch::channel(addresses(&[("p", &first)]));
    let dialing = tokio::spawn(run(Arc::new(context), Tcp, follow_rx, addresses_rx));
    let _kept = first.accept().await.expect("the dialer connects");
    for _ in 0..ROUNDS {
        tokio::task::yield_now().await;
    }
    known.send_replace(addresses(&[("o", &other), ("p", &first)]));
    for _ in 0..ROUNDS {
        tokio::task::yield_now().await;
    }
    known.send_replace(addresses(&[("o", &other), ("p", &second)]));
    let _moved = second.accept().await.expect("the dialer reconnects");
    dialing.abort();
    let _aborted = dialing.await;
    let connections = std::iter::from_fn(|| inbox.try_recv().ok())
        .filter(|command| matches!(command, Command::Peer { dialed: true, .. }))
        .count();
    assert!(
        connections <= 2,
        "{connections} connections for one address change"
    );
}
