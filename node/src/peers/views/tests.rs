//! View query tests, over loopback.

use super::*;
use crate::peers::network::Tcp;
use crate::peers::testing::context;
use standby_core::replica::{Replica, Start, Timing};
use standby_core::{Index, Micros};
use tokio::net::TcpListener;
use tokio::sync::mpsc::UnboundedReceiver;

fn peer(name: &str, address: &str) -> PeerAddress {
    PeerAddress {
        name: name.into(),
        peer: address.into(),
        client_url: String::new(),
        ha_url: String::new(),
    }
}

fn view(epoch: u64, primary: &str) -> View {
    View {
        epoch: Epoch(epoch),
        ..View::first(ClusterId("c".into()), NodeId::new(primary, "1"))
    }
}

/// Answers the status query as a node that stored `view`.
async fn answer_status(inbox: &mut UnboundedReceiver<Command>, view: View) {
    let replica = Replica::new(
        Start {
            cluster_id: ClusterId("c".into()),
            node: NodeId::new("me", "1"),
            run: "run".into(),
            view: Some(view),
            log: LogOutline::EMPTY,
            applied: Index(0),
            refusal: None,
            timing: Timing::default(),
        },
        Micros(0),
    );
    match inbox.recv().await.expect("a status query") {
        Command::Status(reply) => reply
            .send(replica.status(Micros(0)))
            .expect("the caller is waiting"),
        _ => panic!("unexpected command"),
    }
}

#[test]
fn queries_skip_this_node_and_the_primary() {
    let known = ["a", "b", "me", "p"].map(|name| peer(name, ""));
    let asked: Vec<_> = (0..3)
        .map(|round| next_peer(&known, "me", Some("p"), round).map(|peer| peer.name))
        .collect();
    assert_eq!(
        asked,
        [Some("a".into()), Some("b".into()), Some("a".into())]
    );
    assert_eq!(next_peer(&known[2..], "me", Some("p"), 0), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_view_from_a_peer_is_adopted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("local address").to_string();
    let other = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("accept");
        let mut frames = Framed::new(stream, connection::codec());
        let asked = frames.next().await.expect("a query").expect("whole");
        let later = Message::ViewIs(view(7, "b"));
        frames
            .send(wire::encode(&later))
            .await
            .expect("send the view");
        wire::decode(asked.freeze()).expect("decode the query")
    });
    let (context, mut inbox) = context();
    let status = tokio::spawn(async move {
        answer_status(&mut inbox, view(4, "p")).await;
        inbox
    });
    let querier = Querier {
        cluster_id: ClusterId("c".into()),
        node: NodeId::new("me", "1"),
    };
    let known = [peer("p", "127.0.0.1:1"), peer("b", &address)];
    let answered = querier.query_next(&context, &Tcp, &known, 0, false).await;
    answered.expect("the query succeeds");
    match other.await.expect("the peer task finishes") {
        Packet::Extended(Message::Hello(hello), Extension::Supports(_)) => {
            assert_eq!(
                hello.view,
                Some(view(4, "p")),
                "the query carries this node's view"
            );
        }
        other => panic!("expected a Hello: {other:?}"),
    }
    let mut inbox = status.await.expect("the status task finishes");
    match inbox.recv().await.expect("news") {
        Command::Input(Input::View { view: inbox, .. }) => assert_eq!(inbox, view(7, "b")),
        _ => panic!("unexpected command"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_primary_queries_only_when_running_alone() {
    for (own, queries) in [(view(4, "me"), false), (view(4, "me").go_alone(), true)] {
        let (context, mut inbox) = context();
        let status = tokio::spawn(async move { answer_status(&mut inbox, own).await });
        let querier = Querier {
            cluster_id: ClusterId("c".into()),
            node: NodeId::new("me", "1"),
        };
        // Nothing listens on this port.
        let known = [peer("b", "127.0.0.1:1")];
        let outcome = querier.query_next(&context, &Tcp, &known, 0, true).await;
        assert_eq!(outcome.is_err(), queries);
        status.await.expect("the status task finishes");
    }
}
