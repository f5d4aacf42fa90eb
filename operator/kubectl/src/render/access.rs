//! Renders the rows of `status` that say which clients are admitted.

use std::collections::BTreeMap;

use standby_api::{Client, NetworkSource, UserStatus};

use crate::access::{Access, Credentials};

pub(super) fn rows(access: &Access, namespace: &str) -> [(&'static str, String); 2] {
    let sources = access.from.iter().map(|from| source(from, namespace));
    let from = match (access.network_policy, access.from.is_empty()) {
        (false, _) => "clients from anywhere: the NetworkPolicy is disabled".to_owned(),
        (true, true) => "clients from anywhere".to_owned(),
        (true, false) => format!("only {}", Vec::from_iter(sources).join("; ")),
    };
    let needed = Vec::from_iter(access.credentials.iter().map(credentials));
    let needed = needed.join("; until the pods are updated, some ask for ");
    [("Admits", from), ("Credentials", needed)]
}

/// The row of the declared users, if there are any.
pub(super) fn users(users: &[UserStatus]) -> Option<(&'static str, String)> {
    let describe = |user: &UserStatus| {
        let pending = if user.secret_ready { "" } else { " pending" };
        let overlaps = match user.overlaps_with.as_slice() {
            [] => String::new(),
            others => format!("; shares keys with {}", others.join(", ")),
        };
        format!(
            "{} (Secret {}{pending}{overlaps})",
            user.name, user.secret_name
        )
    };
    let all = Vec::from_iter(users.iter().map(describe));
    (!all.is_empty()).then(|| ("Users", all.join(", ")))
}

fn source(source: &NetworkSource, own_namespace: &str) -> String {
    if let Some(cidr) = &source.cidr {
        return format!("addresses in {cidr}");
    }
    let pods = match selector(&source.pod_labels) {
        Some(labels) => format!("pods with {labels}"),
        None => "pods".to_owned(),
    };
    match selector(&source.namespace_labels) {
        Some(labels) => format!("{pods} in namespaces with {labels}"),
        None => format!("{pods} in namespace {own_namespace}"),
    }
}

fn selector(labels: &BTreeMap<String, String>) -> Option<String> {
    let pairs = labels.iter().map(|(key, value)| format!("{key}={value}"));
    (!labels.is_empty()).then(|| Vec::from_iter(pairs).join(","))
}

fn credentials(needed: &Credentials) -> String {
    let other_ca = needed.client_ca_secret.as_ref();
    let other_ca = other_ca.map_or_default(|name| format!(" or of a CA in Secret {name}"));
    let certificate = format!("a certificate of the cluster's CA{other_ca}");
    match (needed.tls, needed.authentication) {
        (Client::Mutual, false) => certificate,
        (Client::Mutual, true) => format!("{certificate}, and an etcd user"),
        (Client::ServerOnly, true) => "an etcd user's password".to_owned(),
        (Client::Disabled, true) => "an etcd user's password, without TLS".to_owned(),
        (Client::ServerOnly, false) => "none".to_owned(),
        (Client::Disabled, false) => "none, without TLS".to_owned(),
    }
}
