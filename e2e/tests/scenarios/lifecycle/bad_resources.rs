//! The API server rejects ten common mistakes in a manifest, each with a message that states the
//! given and the expected value. `INSTA_UPDATE=always` updates the snapshot.

use regex_lite::Regex;
use serde_json::{Value, json};
use standby_e2e::error::{Error, Result};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut texts = Vec::new();
    for (title, name, spec) in mistakes() {
        let text = rejection(env, name, &spec).await?;
        texts.push(format!("# {title}\n{text}\n"));
    }
    insta::assert_snapshot!("rejections", texts.join("\n"));
    Ok(())
}

fn mistakes() -> Vec<(&'static str, &'static str, Value)> {
    let storage = json!({"size": "1Gi"});
    vec![
        ("no storage", "db", json!({})),
        (
            "size is not a quantity",
            "db",
            json!({"storage": {"size": "ten gigabytes"}}),
        ),
        (
            "size is too small",
            "db",
            json!({"storage": {"size": "1Mi"}}),
        ),
        (
            "too many instances",
            "db",
            json!({"storage": storage, "instances": 10}),
        ),
        (
            "single instance with Strict durability",
            "db",
            json!({"storage": storage, "instances": 1}),
        ),
        (
            "unknown durability",
            "db",
            json!({"storage": storage, "durability": "strict"}),
        ),
        (
            "quota as large as the volume",
            "db",
            json!({"storage": storage, "etcd": {"quotaBackendBytes": 1_073_741_824}}),
        ),
        (
            "silence threshold below two heartbeats",
            "db",
            json!({
                "storage": storage,
                "failover": {"detection": {"heartbeatIntervalMs": 500, "silenceMinMs": 600}},
            }),
        ),
        (
            "name is not a valid Service name",
            "3-db",
            json!({"storage": storage}),
        ),
        (
            "name is too long for derived names",
            "a-name-that-is-much-longer-than-forty-letters",
            json!({"storage": storage}),
        ),
    ]
}

/// Applies a `StandbyCluster` without waiting for it.
pub async fn apply(env: &TestEnv, name: &str, spec: &Value) -> Result<String> {
    let document = json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": {"name": name, "namespace": env.namespace},
        "spec": spec,
    });
    env.cluster.api.apply_text(&document.to_string()).await
}

/// Applies the spec and returns the API server's error message.
pub async fn rejection(env: &TestEnv, name: &str, spec: &Value) -> Result<String> {
    match apply(env, name, spec).await {
        Ok(_) => Err(Error::Unexpected(format!(
            "the API server accepted {name}: {spec}"
        ))),
        Err(Error::Failed { stderr, .. }) => Ok(without_echo(stderr.trim())),
        Err(other) => Err(other),
    }
}

/// Removes what the API server itself says about an invalid value: its type up to Kubernetes 1.34,
/// and later the value or nothing.
fn without_echo(message: &str) -> String {
    let echo = Regex::new(r#"Invalid value: ("[^"]*"|-?\d+): "#).expect("a valid pattern");
    echo.replace_all(message, "Invalid value: ").into_owned()
}
