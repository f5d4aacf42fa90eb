//! Slows down API writes the way it usually happens in practice: with an unresponsive admission
//! webhook. No write is rejected.

use std::net::TcpListener;

use serde_json::json;

use super::guard::FaultGuard;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

const NAME: &str = "silent.standby.dev";

/// Delays every write in `namespaces` by `seconds`.
pub async fn delay_api_writes(
    cluster: &Cluster,
    namespaces: &[&str],
    seconds: u8,
) -> Result<FaultGuard> {
    let no_port = |error| Error::Unexpected(format!("no port for a webhook: {error}"));
    // Connections to this listener are never accepted.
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
    let removal = FaultGuard::by_command(vec![
        cluster.programs.text("kubectl"),
        format!("--kubeconfig={}", cluster.layout.kubeconfig().display()),
        "--request-timeout=30s".to_owned(),
        "delete".to_owned(),
        format!("validatingwebhookconfiguration/{NAME}"),
    ]);
    Ok(FaultGuard::new(move || drop((removal, listener))))
}
