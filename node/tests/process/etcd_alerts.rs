//! Evaluates etcd's published alert rules on a node's metrics, with `promtool`.

use std::collections::HashMap;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use standby_testkit::LoopbackCluster;

use crate::metrics::http_get;
use crate::support::binary;

/// The rules of the mixin in etcd's Go module, with its default settings.
fn published_rules() -> Vec<Value> {
    let mut download = Command::new("go");
    download.args(["mod", "download", "-json", "go.etcd.io/etcd/v3"]);
    download.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../e2e/go/benchmark"));
    let module: Value =
        serde_json::from_slice(&download.output().expect("Go").stdout).expect("JSON");
    let directory = module["Dir"].as_str().expect("a downloaded module");
    let source =
        std::fs::read_to_string(format!("{directory}/contrib/mixin/alerts/alerts.libsonnet"))
            .expect("the mixin")
            .replace("%(etcd_selector)s", r#"job="etcd""#)
            .replace("%(etcd_instance_labels)s", "instance")
            .replace("%(network_failure_range)s", "120");
    let rule =
        |text: &str| json!({"alert": text.split('\'').next(), "expr": text.split("|||").nth(1)});
    source.split("alert: '").skip(1).map(rule).collect()
}

fn samples(scrape: &str) -> HashMap<&str, f64> {
    let lines = scrape
        .lines()
        .filter(|line| line.starts_with("etcd_") || line.starts_with("grpc_"));
    let pairs = lines.filter_map(|line| line.rsplit_once(' '));
    pairs
        .map(|(series, value)| (series, value.parse().expect("a number")))
        .collect()
}

#[tokio::test]
async fn none_fires_on_a_healthy_node_with_a_waiting_lock() {
    let cluster = LoopbackCluster::start(binary(), 1, None).await.unwrap();
    let mut client = cluster.client(0).await;
    client.put("key", "value", None).await.unwrap();
    let held = client.lock("lock", None).await.unwrap();
    let mut waiter = client.clone();
    let (locked, unlocked) = tokio::join!(waiter.lock("lock", None), async {
        // This exceeds the threshold for slow requests.
        tokio::time::sleep(Duration::from_millis(600)).await;
        client.unlock(held.key()).await
    });
    locked.and(unlocked).unwrap();

    let scrape = http_get(&cluster.node(0).probe_address(), "/metrics").await;
    let input = |(series, value): (&str, f64)| {
        // The lock's calls repeat every minute. Other durations would depend on the machine's speed.
        let values = if series.contains(r#"grpc_method="Lock""#) {
            format!("0+{value}x30")
        } else {
            vec![value.to_string(); 31].join(" ")
        };
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        json!({"series": format!(r#"{name}{{job="etcd",{labels}"#), "values": values})
    };
    let rules = published_rules();
    assert!(rules.len() > 10 && scrape.contains("etcd_server_quota_backend_bytes inf"));
    let silent = |rule: &Value| json!({"eval_time": "30m", "alertname": rule["alert"]});
    let cases = json!({"rule_files": ["rules.yaml"], "tests": [{
        "interval": "1m",
        "input_series": samples(&scrape).into_iter().map(input).collect::<Vec<_>>(),
        "alert_rule_test": rules.iter().map(silent).collect::<Vec<_>>(),
    }]});
    let rules = json!({"groups": [{"name": "etcd", "rules": rules}]});
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("rules.yaml"), rules.to_string()).unwrap();
    std::fs::write(directory.path().join("cases.yaml"), cases.to_string()).unwrap();
    let mut promtool = Command::new(standby_venv::prometheus_program("promtool"));
    let output = promtool
        .args(["test", "rules", "cases.yaml"])
        .current_dir(&directory)
        .output();
    let output = output.expect("promtool, which `cargo xtask test` provides");
    assert!(output.status.success(), "{output:?}");
}
