use serde_json::json;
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
