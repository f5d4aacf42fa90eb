//! Replica clusters with a missing, wrong or revoked certificate, or with the feed of another
//! cluster or interface. The condition names the cause, and a revoked site keeps its data.

use serde::Deserialize;
use serde_json::{Value, json};
use standby_api::reasons::SiteReason;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::load::records::Records;

use crate::lifecycle::bad_resources::apply;
use crate::runner::TestEnv;
use crate::support::groups::identities;
use crate::support::sites::{self, REMOTE_SITE, wait_for_replication, wait_until_streaming};

pub async fn run(env: &TestEnv) -> Result<()> {
    let home = env.database_with(&sites::home_manifest()).await?;
    let mut records = Records::new(100);
    records.write(&home.target().await?, 10).await?;
    let spec = replica_spec(&home).await?;
    let named = |name: &str| Database {
        name: name.to_owned(),
        ..home.clone()
    };

    let mistakes = mistakes();
    for (name, field, value, _) in &mistakes {
        let mut spec = spec.clone();
        *spec.pointer_mut(field).expect("the spec has the field") = json!(value);
        apply(env, name, &spec).await?;
    }
    apply(env, "copy", &spec).await?;
    for (name, _, _, reason) in mistakes {
        wait_for_replication(&named(name), reason).await?;
    }

    let copy = named("copy");
    wait_until_streaming(&copy).await?;
    let before = identities(&home).await?;
    let service = copy.target_of("ro").await?;
    records.expect_copy("the replica", &service).await?;
    // The Secret that `copy` mounts stays valid. Only the list decides.
    home.patch_spec(&json!({"feed": {"sites": [{"name": "other"}]}}))
        .await?;
    wait_for_replication(&copy, SiteReason::SiteNotListed).await?;
    records.expect_copy("the revoked replica", &service).await?;
    let after = identities(&home).await?;
    ensure(after == before, || {
        format!("pods or volumes were replaced: {before:?}, then {after:?}")
    })
}

/// Applies the Secret that the plugin prints, and returns a one-node spec that uses it.
async fn replica_spec(home: &Database<'_>) -> Result<Value> {
    let printed = sites::site_manifest(home, REMOTE_SITE, &[]).await?;
    let documents = serde_yaml::Deserializer::from_str(&printed).map(Value::deserialize);
    let objects = documents.collect::<std::result::Result<Vec<_>, _>>()?;
    let [secret, cluster] = &objects[..] else {
        panic!("expected a Secret and a StandbyCluster");
    };
    sites::apply(home, &secret.to_string()).await?;
    Ok(json!({
        "interface": "Etcd", "instances": 1, "durability": "Available", "storage": {"size": "1Gi"},
        "replicaOf": cluster["spec"]["replicaOf"],
    }))
}

/// A cluster's name, the field that is wrong, its value, and the expected reason.
fn mistakes() -> [(&'static str, &'static str, &'static str, SiteReason); 4] {
    use SiteReason::{CertificateRejected, ForeignFeed, SecretMissing};
    let secret = "/replicaOf/secretName";
    let id = "/replicaOf/clusterId";
    [
        ("no-secret", secret, "missing", SecretMissing),
        ("wrong-secret", secret, "db-client-tls", CertificateRejected),
        ("wrong-id", id, "another-cluster", ForeignFeed),
        ("wrong-interface", "/interface", "Zeo", ForeignFeed),
    ]
}
