//! cert-manager in a pod of the test's namespace, and the certificates that it issues there.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use standby_e2e::error::{Error, Result};
use standby_e2e::progress::Progress;
use standby_e2e::{images, programs};
use standby_workload::{Target, Tls};

use crate::runner::TestEnv;

const NAME: &str = "cert-manager";
/// The age at which a certificate becomes due. Its successor is not due before the test has
/// restored the schedule.
const RENEWAL_AGE: SignedDuration = SignedDuration::from_secs(20);

/// Installs the CRDs, and starts the controllers. They are deleted with the namespace.
pub async fn install(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let (program, crds) = programs::build_cert_manager(&Progress::new())?;
    let directory = tempfile::tempdir().map_err(Error::file("create", "a directory"))?;
    let archive = directory.path().join("image.tar");
    images::pack(&program, NAME, images::TAG, &archive)?;
    env.cluster.load(&[archive]).await?;

    let crds = crds.to_string_lossy();
    api.kubectl(&["apply", "--server-side", "-f", &crds])
        .await?;
    api.kubectl(&["wait", "--for=condition=Established", "-f", &crds])
        .await?;
    let start = format!(
        r#"kubectl create serviceaccount {NAME}
        kubectl create rolebinding {NAME} --clusterrole=cluster-admin --serviceaccount={namespace}:{NAME}
        kubectl run {NAME} --image={NAME}:{tag} --image-pull-policy=Never \
            --overrides='{{"spec": {{"serviceAccountName": "{NAME}"}}}}' -- --namespace={namespace}"#,
        tag = images::TAG,
    );
    api.shell(namespace, &start).await.map(drop)
}

/// Creates issuers and certificates, and waits until all are issued.
pub async fn issue(env: &TestEnv, manifest: &str) -> Result<()> {
    let commands = format!(
        "kubectl apply -f - <<'END'\n{manifest}\nEND\n\
         kubectl wait --for=condition=Ready certificates --all --timeout=2m"
    );
    let issued = env.cluster.api.shell(&env.namespace, &commands).await;
    issued.map(drop)
}

/// Applies a JSON merge patch to a certificate's spec.
pub async fn patch(env: &TestEnv, name: &str, spec: &Value) -> Result<()> {
    let patch = json!({"spec": spec});
    let command = format!("kubectl patch certificate {name} --type=merge -p '{patch}'");
    let patched = env.cluster.api.shell(&env.namespace, &command).await;
    patched.map(drop)
}

/// Brings a certificate's scheduled renewal forward, and waits for it.
pub async fn renew(env: &TestEnv, name: &str) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let get = format!("kubectl get certificate {name} -o 'jsonpath={{.status}}'");
    let status: Value = serde_json::from_str(&api.shell(namespace, &get).await?)?;
    let time = |field: &str| {
        let parsed = status[field].as_str().and_then(|text| text.parse().ok());
        parsed.ok_or_else(|| Error::Unexpected(format!("{name} has no {field}: {status}")))
    };
    let (start, end): (Timestamp, Timestamp) = (time("notBefore")?, time("notAfter")?);
    let seconds = (end.duration_since(start) - RENEWAL_AGE).as_secs();
    patch(env, name, &json!({"renewBefore": format!("{seconds}s")})).await?;
    let next = status["revision"].as_u64().unwrap_or(0) + 1;
    let wait = format!(
        "kubectl wait certificate/{name} --for='jsonpath={{.status.revision}}={next}' --timeout=2m"
    );
    api.shell(namespace, &wait).await?;
    patch(env, name, &json!({"renewBefore": null})).await
}

/// The current content of a certificate's Secret, for a client that dials `db-rw`.
pub async fn credentials(env: &TestEnv, name: &str) -> Result<Tls> {
    let secrets = env.cluster.api.objects::<Secret>(&env.namespace);
    let data = secrets.get(name).await?.data.unwrap_or_default();
    let text = |key: &str| {
        let found = data.get(key).map(|bytes| String::from_utf8_lossy(&bytes.0));
        let found = found.map(std::borrow::Cow::into_owned);
        found.ok_or_else(|| Error::Unexpected(format!("the Secret {name} has no {key}")))
    };
    Ok(Tls {
        authority: text("ca.crt")?,
        certificate: text("tls.crt")?,
        key: text("tls.key")?,
        server_name: format!("db-rw.{}.svc", env.namespace),
    })
}

/// The endpoints of `target`, with other credentials.
pub fn using(target: &Target, tls: &Tls) -> Target {
    Target {
        endpoints: target.endpoints.clone(),
        tls: Some(tls.clone()),
    }
}
