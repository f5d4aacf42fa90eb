use serde_json::json;
use standby_api::{Client, Interface};
use standby_core::Micros;
use standby_operator_core::model::PodFacts;
use standby_operator_core::spec::validate::validate;

use super::*;
use crate::test_support::{context, key, settings};

fn with_heartbeat(heartbeat_ms: u64) -> ValidatedCluster {
    let object = json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee"},
        "spec": {"storage": {"size": "1Gi"},
            "failover": {"detection": {"heartbeatIntervalMs": heartbeat_ms}}}
    });
    let object = serde_json::from_value(object).expect("a cluster");
    validate(&object, &settings(), None).expect("a valid cluster")
}

#[tokio::test]
async fn stream_follows_the_heartbeat_interval_in_the_spec() {
    let (context, _server) = context();
    let mut actor = Actor::new(context.into(), key());
    let pod = PodFacts {
        ip: Some("10.0.0.1".into()),
        ..PodFacts::default()
    };
    let facts = NodeFacts {
        pod: Some(pod),
        ..NodeFacts::default()
    };
    let nodes = BTreeMap::from([("db-1".to_owned(), facts)]);
    for heartbeat_ms in [250, 50] {
        actor.sync_streams(&with_heartbeat(heartbeat_ms), &nodes);
        let heartbeat = actor.streams["db-1"].heartbeat();
        assert_eq!(heartbeat, Micros::from_millis(heartbeat_ms));
    }
}

#[test]
fn ipv6_address_is_bracketed() {
    assert_eq!(host_port("10.0.0.1", 2381), "10.0.0.1:2381");
    assert_eq!(host_port("fd00::1", 2381), "[fd00::1]:2381");
}

#[test]
fn pushed_urls_follow_the_interface_and_the_tls_mode() {
    let mut commands = NodeCommands::default();
    commands.peers = vec![("db-1".into(), "fd00::1".into())];
    commands.level = 5;
    for (interface, client_tls, scheme, port) in [
        (Interface::Etcd, Client::Mutual, "https", 2379),
        (Interface::Etcd, Client::Disabled, "http", 2379),
        (Interface::Zeo, Client::Mutual, "zeo", 8100),
    ] {
        let mut cluster = with_heartbeat(250);
        (cluster.interface, cluster.pod.tls.client) = (interface, client_tls);
        let push = push_view(&cluster, &commands, "db-1");
        assert_eq!(push.client_url, format!("{scheme}://db-rw.shop.svc:{port}"));
        assert_eq!(
            push.peers[0].client_url,
            format!("{scheme}://[fd00::1]:{port}")
        );
        let stable = (port == 2379).then(|| format!("{scheme}://db-1.db-nodes.shop.svc:2384"));
        assert_eq!(push.peers[0].ha_url, stable.unwrap_or_default());
        assert_eq!(push.level, 5);
    }
}

#[test]
fn sources_are_pushed_with_the_feed_port() {
    let source = |name: &str, ip: Option<&str>, is_member| Source {
        name: name.into(),
        ip: ip.map(Into::into),
        is_member,
    };
    let mut commands = NodeCommands::default();
    let config = commands.feed.entry("db-eu-2".into()).or_default();
    config.sources = vec![
        source("db-eu-1", None, true),
        source("db-1", Some("10.0.0.1"), false),
    ];
    let cluster = with_heartbeat(250);
    assert_eq!(push_view(&cluster, &commands, "db-1").feed, None);
    let feed = push_view(&cluster, &commands, "db-eu-2")
        .feed
        .expect("a feed");
    let pushed: Vec<_> = feed
        .sources
        .iter()
        .map(|source| (&*source.address, source.kind()))
        .collect();
    let expected = [
        ("", v1::FeedSourceKind::Member),
        ("10.0.0.1:2383", v1::FeedSourceKind::Home),
    ];
    assert_eq!(pushed, expected);
}

#[test]
fn nodes_scrub_weekly_by_default_and_on_request() {
    let mut commands = NodeCommands::default();
    (commands.scrub_requests, commands.hash_revision) = (vec!["now".into()], 7);
    let expected = v1::ScrubConfig {
        interval_seconds: 7 * 86_400,
        bytes_per_second: 8 << 20,
        requests: vec!["now".into()],
        hash_revision: 7,
    };
    assert_eq!(
        push_view(&with_heartbeat(250), &commands, "db-1").scrub,
        Some(expected)
    );
}
