//! What the relay does to a TCP connection.

use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::mock::{MockNode, assert_rejected, assert_relays, assert_reset, drop_packets, greet};
use crate::zeo::client::TIMEOUT;

async fn read_all(stream: &mut TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    let read = timeout(TIMEOUT, stream.read_to_end(&mut received)).await;
    read.expect("ends").expect("closed normally");
    received
}

#[tokio::test]
async fn a_silent_hosts_clients_are_reset_and_new_ones_held_until_it_answers() {
    let (node, relay) = MockNode::with_relay(&[]).await;
    let (mut idle, _server) = node.connect(&relay).await;
    node.go_silent();
    assert_reset(&mut idle).await;
    let silent = relay.metric(r#"resets_total{reason="silent"}"#).await;
    assert_eq!(silent.expect("scraped"), 1);

    // The request of a client that gave up is never delivered.
    let impatient = greet(&relay, 2).await;
    relay.wait_for("held_connections", 1).await.expect("held");
    drop(impatient);
    relay.wait_for("connections", 0).await.expect("dropped");

    let mut client = greet(&relay, 3).await;
    relay.wait_for("held_connections", 1).await.expect("held");
    let ready = relay.get("/readyz").await.expect("answered");
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
    node.come_back();
    assert_relays(&mut client, &mut node.accept(3).await).await;
}

#[tokio::test]
async fn slow_readers_lose_nothing_and_cost_no_memory() {
    let (node, relay) = MockNode::with_relay(&[]).await;
    let (client, server) = node.connect(&relay).await;
    let before = relay.memory_kib("RssAnon").expect("running");
    let pattern: Vec<u8> = (0..251).collect();
    let data = pattern.repeat(100_000);
    let exchange = async |stream: TcpStream| {
        let (mut reader, mut writer) = stream.into_split();
        let send = async {
            writer.write_all(&data).await?;
            writer.shutdown().await
        };
        let mut received = Vec::new();
        let receive = async {
            // Both receive windows stay closed for twice as long as a host may be silent.
            sleep(Duration::from_secs(2)).await;
            reader.read_to_end(&mut received).await
        };
        tokio::try_join!(send, receive).expect("the connection lasts");
        assert!(received == data, "{} bytes arrived", received.len());
    };
    let both = async { tokio::join!(exchange(client), exchange(server)) };
    timeout(3 * TIMEOUT, both).await.expect("transferred");
    let growth = (relay.memory_kib("RssAnon").expect("running")).saturating_sub(before);
    assert!(growth < 8 << 10, "grew by {growth} KiB for 50 MB");
    relay.wait_for("connections", 0).await.expect("closed");
}

#[tokio::test]
async fn the_longest_stalled_connection_is_reset_near_the_memory_limit() {
    // It allows six stalled directions.
    let (node, relay) = MockNode::with_relay(&["--memory-limit=4Mi"]).await;
    let (mut client, mut server) = node.connect(&relay).await;
    let mut stalled = Vec::new();
    let data = vec![0; 1 << 20];
    for _ in 0..7 {
        let (reader, mut writer) = node.connect(&relay).await;
        while timeout(Duration::from_millis(300), writer.write(&data))
            .await
            .is_ok()
        {}
        stalled.push((reader, writer));
    }
    let resets = r#"resets_total{reason="memory"}"#;
    relay.wait_for(resets, 1).await.expect("one is reset");
    assert_reset(&mut stalled[0].1).await;
    relay.wait_for("connections", 7).await.expect("others stay");
    assert_relays(&mut client, &mut server).await;
}

#[tokio::test]
async fn a_half_close_passes_in_either_direction() {
    let (node, relay) = MockNode::with_relay(&[]).await;
    for client_first in [true, false] {
        let (mut first, mut second) = node.connect(&relay).await;
        if !client_first {
            std::mem::swap(&mut first, &mut second);
        }
        first.write_all(b"request").await.expect("send");
        first.shutdown().await.expect("half-close");
        assert_eq!(read_all(&mut second).await, b"request");
        second.write_all(b"response").await.expect("send");
        drop(second);
        assert_eq!(read_all(&mut first).await, b"response");
    }
    relay.wait_for("connections", 0).await.expect("closed");
}

#[tokio::test]
async fn a_reset_passes_in_either_direction() {
    let (node, relay) = MockNode::with_relay(&[]).await;
    for client_first in [true, false] {
        let (mut first, mut second) = node.connect(&relay).await;
        if !client_first {
            std::mem::swap(&mut first, &mut second);
        }
        let linger = SockRef::from(&first).set_linger(Some(Duration::ZERO));
        linger.expect("set the option");
        drop(first);
        assert_reset(&mut second).await;
    }
    relay.wait_for("connections", 0).await.expect("closed");
}

#[tokio::test]
async fn connections_over_the_limit_are_reset_and_the_others_kept() {
    let (node, relay) = MockNode::with_relay(&["--max-connections=2"]).await;
    let (mut client, mut server) = node.connect(&relay).await;
    let second = node.connect(&relay).await;
    assert_rejected(&relay).await;
    assert!(relay.log().contains("--max-connections is reached"));
    assert_relays(&mut client, &mut server).await;
    drop(second);
    relay.wait_for("connections", 1).await.expect("closed");
    let (mut client, mut server) = node.connect(&relay).await;
    assert_relays(&mut client, &mut server).await;
}

#[tokio::test]
async fn an_idle_connection_makes_way_for_a_client() {
    let (node, relay) = MockNode::with_relay(&["--max-connections=1"]).await;
    let mut idle = TcpStream::connect(relay.address()).await.expect("connect");
    relay.wait_for("connections", 1).await.expect("accepted");
    let _client = greet(&relay, 7).await;
    assert_reset(&mut idle).await;
    node.accept(7).await;
}

#[tokio::test]
async fn connections_that_lose_every_packet_are_reset_but_not_that_of_a_slow_reader() {
    let (node, relay) = MockNode::with_relay(&[]).await;
    let (mut uploader, mut slow_reader) = node.connect(&relay).await;
    let upload = tokio::spawn(async move { uploader.write_all(&vec![7; 32 << 20]).await });
    let (mut writer, writers_server) = node.connect(&relay).await;
    let (mut watcher, mut watchers_server) = node.connect(&relay).await;
    assert_relays(&mut watcher, &mut watchers_server).await;
    drop_packets(&writers_server);
    drop_packets(&watchers_server);
    let began = std::time::Instant::now();
    writer.write_u8(2).await.expect("send");
    for (name, client) in [("writer", &mut writer), ("watcher", &mut watcher)] {
        let ended = timeout(Duration::from_mins(1), client.read_u8()).await;
        assert_eq!(
            ended.expect("ends").map_err(|error| error.kind()),
            Err(std::io::ErrorKind::ConnectionReset)
        );
        eprintln!("the {name} was reset after {:.1?}", began.elapsed());
    }
    let resets = relay
        .metric(r#"resets_total{reason="unacknowledged"}"#)
        .await;
    assert_eq!(resets.expect("scraped"), 1);
    assert_eq!(read_all(&mut slow_reader).await.len(), 32 << 20);
    upload.await.expect("no panic").expect("sent");
}
