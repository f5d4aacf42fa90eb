//! Which clients a cluster admits: from where, and with which credentials.

use serde::{Deserialize as _, Serialize};
use standby_api::{
    Client, EtcdOptions, HealthyPodSpec, NetworkSource, StandbyCluster, Tls, access,
};

/// What `status` shows of the clients that are admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Access {
    /// Whether the cluster has a `NetworkPolicy`.
    pub network_policy: bool,
    /// The sources that may connect. If there is none, all may.
    pub from: Vec<NetworkSource>,
    /// What the spec asks of clients, and then what differs in the pods that an update has yet to replace.
    pub credentials: Vec<Credentials>,
}

/// What a node asks of its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// `spec.tls.client`.
    pub tls: Client,
    /// The Secret with further CAs that are trusted.
    #[serde(rename = "clientCASecret")]
    pub client_ca_secret: Option<String>,
    /// Whether the spec enables etcd's authentication.
    pub authentication: bool,
}

impl Access {
    pub(crate) fn of(cluster: &StandbyCluster) -> Self {
        let spec = &cluster.spec;
        let has_users = spec.etcd.users.iter().any(|users| !users.is_empty());
        let of_pod = |tls: &Tls, etcd: &EtcdOptions| Credentials {
            tls: tls.client,
            client_ca_secret: tls.client_ca_secret.as_ref().map(|ca| ca.name.clone()),
            // Declared users apply only to pods that ask for certificates.
            authentication: etcd.auth.is_some() || (has_users && tls.client == Client::Mutual),
        };
        let mut credentials = vec![of_pod(&spec.tls, &spec.etcd)];
        for earlier in earlier_specs(cluster) {
            let tls = Tls::deserialize(&earlier.spec["tls"]).unwrap_or_default();
            let etcd = EtcdOptions::deserialize(&earlier.spec["etcd"]).unwrap_or_default();
            let earlier = of_pod(&tls, &etcd);
            if !credentials.contains(&earlier) {
                credentials.push(earlier);
            }
        }
        let are_needed = |pod: &Credentials| access::needs_credentials(pod.tls, pod.authentication);
        let policy = &spec.network_policy;
        let from = if policy.enabled {
            access::client_sources(policy, credentials.iter().all(are_needed))
        } else {
            Vec::new()
        };
        Self {
            network_policy: policy.enabled,
            from,
            credentials,
        }
    }
}

/// The pod specs by which the cluster's own nodes may still serve.
fn earlier_specs(cluster: &StandbyCluster) -> impl Iterator<Item = &HealthyPodSpec> {
    let rollout = cluster.status.iter().flat_map(|status| &status.rollout);
    let all = rollout.flat_map(|rollout| rollout.last_healthy.iter().chain(&rollout.previous));
    all.filter(|earlier| earlier.group.is_none())
}
