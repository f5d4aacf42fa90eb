//! `spec.tls`.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// TLS settings. Traffic between nodes, and between the operator and nodes, always uses mutual TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.serverSecret) || self.client != 'Disabled'").field_path(".serverSecret").message(
        "serverSecret needs client: Mutual or ServerOnly"
    ),
    validation = Rule::new("!has(self.clientCASecret) || self.client == 'Mutual'").field_path(".clientCASecret").message(
        "clientCASecret needs client: Mutual"
    )
)]
pub struct Tls {
    /// TLS mode for clients. Mutual: clients must present a certificate from the cluster's CA
    /// (Secret NAME-client-tls). ServerOnly: TLS without client certificates. Disabled: plaintext.
    #[serde(default)]
    pub client: Client,
    /// Additional DNS names and IP addresses for the server certificates that the operator issues,
    /// such as those of a load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 253)))]
    pub extra_names: Vec<String>,
    /// A Secret with tls.crt and tls.key, which the nodes present to clients instead of the
    /// certificates that the operator issues. Renewals need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_secret: Option<ServerSecret>,
    /// A Secret with CA certificates that the client ports trust in addition to the cluster's CA.
    /// No other port trusts them. Renewals need no restart.
    #[serde(
        default,
        rename = "clientCASecret",
        skip_serializing_if = "Option::is_none"
    )]
    pub client_ca_secret: Option<ClientCaSecret>,
}

/// A Secret with a server certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct ServerSecret {
    /// Name of the Secret, in the cluster's namespace.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
}

/// A Secret with CA certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct ClientCaSecret {
    /// Name of the Secret, in the cluster's namespace.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// The key with the PEM certificates. Only this key is mounted.
    #[serde(default = "ca_key_default")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

/// TLS mode for clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Client {
    /// Clients must present a certificate from the cluster's CA.
    #[default]
    Mutual,
    /// TLS without client certificates.
    ServerOnly,
    /// Plaintext.
    Disabled,
}

fn ca_key_default() -> String {
    "ca.crt".into()
}
