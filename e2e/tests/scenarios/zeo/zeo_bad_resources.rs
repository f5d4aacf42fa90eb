//! The API server rejects mistakes in the settings of a ZEO cluster, settings of the other
//! interface, and a change of interface. `INSTA_UPDATE=always` updates the snapshot.

use serde_json::{Value, json};
use standby_e2e::error::Result;

use crate::lifecycle::bad_resources::{apply, rejection};
use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut texts = Vec::new();
    for (title, spec) in mistakes() {
        let text = rejection(env, "db", &spec).await?;
        texts.push(format!("# {title}\n{text}\n"));
    }
    apply(env, "db", &spec("Zeo", "zeo", &json!({}))).await?;
    let text = rejection(env, "db", &spec("Etcd", "etcd", &json!({}))).await?;
    texts.push(format!("# interface changed\n{text}\n"));
    insta::assert_snapshot!("rejections", texts.join("\n"));
    Ok(())
}

fn spec(interface: &str, section: &str, settings: &Value) -> Value {
    json!({"interface": interface, "storage": {"size": "1Gi"}, section: settings})
}

fn mistakes() -> Vec<(&'static str, Value)> {
    let zeo = |settings: Value| spec("Zeo", "zeo", &settings);
    vec![
        (
            "etcd's quota on a ZEO cluster",
            spec("Zeo", "etcd", &json!({"quotaBackendBytes": 100_000_000})),
        ),
        (
            "ZEO's settings on an etcd cluster",
            spec("Etcd", "zeo", &json!({"encoding": "Msgpack"})),
        ),
        ("unknown encoding", zeo(json!({"encoding": "M5"}))),
        ("unknown recovery", zeo(json!({"recovery": "fast"}))),
        (
            "timeout is not a duration",
            zeo(json!({"transactionTimeout": "five minutes"})),
        ),
        (
            "negative days of history",
            zeo(json!({"pack": {"schedule": "0 3 * * *", "keepDays": -1}})),
        ),
    ]
}
