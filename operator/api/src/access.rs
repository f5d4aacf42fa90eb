//! Decides which clients a cluster admits. The operator enforces that, and the plugin shows it.

use crate::{Client, NetworkPolicyOptions, NetworkSource};

/// Whether clients need a certificate or a password.
#[must_use]
pub fn needs_credentials(tls: Client, has_root_password: bool) -> bool {
    tls == Client::Mutual || has_root_password
}

/// The sources that an enabled `NetworkPolicy` admits as clients. An empty list admits all, which is
/// the default only if every pod [needs credentials](needs_credentials).
#[must_use]
pub fn client_sources(
    policy: &NetworkPolicyOptions,
    all_need_credentials: bool,
) -> Vec<NetworkSource> {
    if !policy.clients_from.is_empty() || all_need_credentials {
        return policy.clients_from.clone();
    }
    let own_namespace = NetworkSource::default();
    vec![own_namespace]
}
