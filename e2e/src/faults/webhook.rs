//! An API server whose writes are slow, for the usual reason: a webhook that does not answer. Never refuses a write.

use std::net::TcpListener;

use serde_json::json;

use super::Fault;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

const NAME: &str = "silent.standby.dev";

/// Keeps every write in these namespaces waiting for so many seconds, until the fault is undone.
pub async fn delay_api_writes(
    cluster: &Cluster,
    namespaces: &[&str],
    seconds: u8,
) -> Result<Fault> {
    let no_port = |error| Error::Wrong(format!("no port for a webhook: {error}"));
    // Nobody ever accepts.
    let listener = TcpListener::bind("127.0.0.1:0").map_err(no_port)?;
    let address = listener.local_addr().map_err(no_port)?;
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": NAME},
        "webhooks": [{
            "name": NAME,
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": "Ignore",
            "timeoutSeconds": seconds,
            "clientConfig": {"url": format!("https://{address}")},
            "namespaceSelector": {"matchExpressions": [
                {"key": "kubernetes.io/metadata.name", "operator": "In", "values": namespaces},
            ]},
            "rules": [{
                "operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"],
                "resources": ["*/*"], "scope": "Namespaced",
            }],
        }],
    });
    cluster.api.apply_text(&webhook.to_string()).await?;
    let removal = Fault::by_command(vec![
        cluster.programs.text("kubectl"),
        format!("--kubeconfig={}", cluster.layout.kubeconfig().display()),
        "--request-timeout=30s".to_owned(),
        "delete".to_owned(),
        format!("validatingwebhookconfiguration/{NAME}"),
    ]);
    Ok(Fault::new(move || drop((removal, listener))))
}
