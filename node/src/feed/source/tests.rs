use std::sync::Arc;

use standby_core::feed::Subscribe;
use standby_core::{ClusterId, LogOutline, Micros};
use tokio_util::codec::Framed;

use super::*;
use crate::peers::testing;
use crate::replication::{Capabilities, Clock, Command};
use crate::tests::empty_replica;

/// Subscribes to an empty node of format `level`, and returns its first reply.
async fn first_reply(level: u32, cluster_id: Option<&str>) -> Reply {
    let (node, mut inbox) = testing::context();
    node.shared.set_level(level);
    let context = FeedContext {
        node: Arc::new(node),
        interface: "etcd",
        address: ([127, 0, 0, 1], 0).into(),
        site_dir: None,
        clock: Clock::start(),
    };
    let offer = empty_replica().offer(Micros(0));
    let request = Request::Subscribe(Subscribe {
        cluster_id: cluster_id.map_or(offer.cluster_id.clone(), |id| ClusterId(id.into())),
        name: "s".into(),
        log: LogOutline::EMPTY,
        commit: Index(0),
        probe: true,
    });
    tokio::spawn(async move {
        while let Some(Command::Offer(reply)) = inbox.recv().await {
            reply.send(offer.clone()).unwrap();
        }
    });
    let build = Build {
        interface: "etcd".into(),
        capabilities: Capabilities::own(),
        reads_stamps: false,
    };
    let (near, far) = tokio::io::duplex(64 << 10);
    let mut frames = Framed::new(near, codec(PEER_MESSAGE_BYTES));
    let sent = frames.send(wire::encode_request(&request, &build));
    sent.await.unwrap();
    serve(&context, far, None).await;
    assert!(context.feed().subscribers().is_empty());
    match wire::decode(frames.next().await.unwrap().unwrap().freeze()) {
        Ok(Packet::Reply(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_newer_format_and_another_cluster_are_refused_distinctly() {
    assert!(matches!(first_reply(5, None).await, Reply::Accepted { .. }));
    for (level, cluster_id, kind, text) in [
        (6, None, FailureKind::NewerFormat, "format level 6"),
        (5, Some("other"), FailureKind::OtherCluster, "not other"),
    ] {
        let Reply::Refused(failure) = first_reply(level, cluster_id).await else {
            panic!("{kind:?} was not refused");
        };
        assert!(
            failure.kind == kind && failure.detail.contains(text),
            "{failure:?}"
        );
    }
}
