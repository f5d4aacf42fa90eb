//! The nodes serve the user's certificate and trust the user's client CA, on the client port only.
//! New certificates are loaded without a restart.

use kube::ResourceExt;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::json;
use standby_e2e::command::{self, poll_until};
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, POD_REPLACED_TIMEOUT};
use standby_workload::{Target, Tls, local_revision};

use crate::runner::TestEnv;

const SERVER_NAME: &str = "db.example.org";
/// The `NetworkPolicy` would drop connections to the peer and control ports before TLS rejects them.
const OPTIONS: &str = "  tls: {serverSecret: {name: server}, clientCASecret: {name: server}}
  networkPolicy: {enabled: false}\n";
const PODS: &str = "kubectl get pods -o \
    'jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].containerID}'";

pub async fn run(env: &TestEnv) -> Result<()> {
    let (api, namespace) = (&env.cluster.api, env.namespace.as_str());
    let db = Database::submit(&env.cluster, namespace, &(manifest("db") + OPTIONS)).await?;
    db.wait_for_status(
        "the missing Secret to be named",
        FAILOVER_TIMEOUT,
        |status| {
            let seen = json!(status.conditions).to_string();
            seen.contains("Secret server does not exist")
                .then_some(())
                .ok_or(seen)
        },
    )
    .await?;
    let first = store_certificates(env, "first").await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let pods = api.shell(namespace, PODS).await?;
    use_every_node(&db, &first).await?;
    check_other_ports(&db, &first).await?;

    let own = db.target().await?.tls;
    let own = own.ok_or_else(|| Error::Unexpected("no client certificate".to_owned()))?;
    let of_cluster = Tls {
        certificate: own.certificate,
        key: own.key,
        ..first
    };
    use_every_node(&db, &of_cluster).await?;

    let second = store_certificates(env, "second").await?;
    use_every_node(&db, &second).await?;
    let now = api.shell(namespace, PODS).await?;
    ensure(now == pods, || {
        format!("pods restarted: {pods} became {now}")
    })
}

/// Writes a Secret as cert-manager would, from a new CA, and returns a client's credentials.
async fn store_certificates(env: &TestEnv, issuer_name: &str) -> Result<Tls> {
    let generate = || -> std::result::Result<_, rcgen::Error> {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, issuer_name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate()?;
        let authority = params.self_signed(&key)?.pem();
        let issuer = Issuer::new(params, key);
        let issue = |name: &str| -> std::result::Result<_, rcgen::Error> {
            let key = KeyPair::generate()?;
            let certificate =
                CertificateParams::new([name.to_owned()])?.signed_by(&key, &issuer)?;
            Ok((certificate.pem(), key.serialize_pem()))
        };
        Ok((authority, issue(SERVER_NAME)?, issue("app.example.org")?))
    };
    let generated = generate().map_err(|error| Error::Unexpected(error.to_string()))?;
    let (authority, server, (certificate, key)) = generated;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": "server", "namespace": env.namespace},
        "stringData": {"ca.crt": authority, "tls.crt": server.0, "tls.key": server.1},
    });
    env.cluster.api.apply_text(&secret.to_string()).await?;
    Ok(Tls {
        authority,
        certificate,
        key,
        server_name: SERVER_NAME.to_owned(),
    })
}

/// Waits until each node answers a read with these credentials, and writes to the primary.
async fn use_every_node(db: &Database<'_>, tls: &Tls) -> Result<()> {
    let targets = db.targets_of_pods().await?;
    ensure(targets.len() == 3, || format!("{} pods run", targets.len()))?;
    let primary = db.primary().await?.name_any();
    for (pod, target) in targets {
        let target = Target {
            tls: Some(tls.clone()),
            ..target
        };
        let read = async || {
            local_revision(&target)
                .await
                .map_err(|error| format!("{error:?}"))
        };
        poll_until(&format!("a read from {pod}"), POD_REPLACED_TIMEOUT, read).await?;
        if pod == primary {
            let mut client = target.long_timeout_client().await?;
            client.put("key", "value", None).await?;
        }
    }
    Ok(())
}

/// The peer and control ports do not know the user's CA.
async fn check_other_ports(db: &Database<'_>, tls: &Tls) -> Result<()> {
    let pod = db.primary().await?;
    let file = tempfile::NamedTempFile::new().map_err(Error::file("create", "a temporary file"))?;
    let identity = format!("{}{}", tls.certificate, tls.key);
    std::fs::write(file.path(), identity).map_err(Error::file("write", file.path()))?;
    for port in [2380, 2381] {
        let connect = format!(
            "timeout 10 openssl s_client -quiet -cert {} -connect {}:{port} </dev/null 2>&1 || true",
            file.path().display(),
            pod_address(&pod)?,
        );
        let answer = command::run("bash", &["-c", &connect]).await?;
        ensure(answer.contains("alert unknown ca"), || {
            format!("port {port} of {} answered: {answer}", pod.name_any())
        })?;
    }
    Ok(())
}
