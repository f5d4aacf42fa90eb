use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::k8s::cache::Caches;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::test_support::{key, mock_client};

#[tokio::test]
async fn the_cached_pod_of_a_relay_keeps_its_cpu_limit() {
    let client = mock_client(|_, uri, _| {
        let limited = |name, cpu| json!({"name": name, "resources": {"limits": {"cpu": cpu}}});
        let relay = json!({
            "metadata": {"name": "db-relay-a", "namespace": "shop", "labels": {"standby.dev/relay": "db"}},
            "spec": {"containers": [limited("agent", "1"), limited("relay", "20m")]},
        });
        let items = Vec::from_iter(uri.contains("/pods").then_some(relay));
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
        (!uri.contains("watch=")).then_some((200, list))
    });
    let stop = CancellationToken::new();
    let caches = Caches::start(&client, &[], ViewWatermarks::default(), &stop);
    let listed = async {
        loop {
            match caches.relays.pods(&key()) {
                Some(pods) => return pods,
                None => tokio::task::yield_now().await,
            }
        }
    };
    let pods = tokio::time::timeout(crate::limits::ms(60_000), listed)
        .await
        .unwrap();
    let containers = json!(pods[0].spec.as_ref().unwrap().containers);
    let mut containers = containers.as_array().unwrap().iter();
    let relay = containers.find(|container| container["name"] == "relay");
    assert_eq!(relay.unwrap()["resources"]["limits"]["cpu"], "20m");
}
