//! The hash that tells whether a pod is outdated.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use standby_api::{Client, Interface, Reads, Spread};

use super::volumes::site_secret;
use crate::spec::quantity::thousandths;
use crate::spec::validate::ValidatedCluster;

/// Length of the spec hash, in bytes.
const HASH_BYTES: usize = 8;
/// The version of the pod layout. Running pods pick up a change to how pods are built only when this
/// number is raised, so that an operator upgrade does not restart every cluster for a minor change.
pub const LAYOUT_VERSION: u32 = 1;

/// Hashes the spec fields that affect pods.
///
/// The hash covers what the user set, not the finished pod, and omits fields left at their default.
/// Changing a default or adding a field therefore restarts no pod unless [`LAYOUT_VERSION`] is
/// raised. A field that is added here must also be added to `spec/pod_fields.rs` and to
/// `ValidatedCluster::with_pod_spec`, or a rollback would not restore it.
#[must_use]
pub fn built_from(cluster: &ValidatedCluster) -> String {
    let mut parts = cluster.interface_options.hashed.clone();
    parts.insert("image", json!(cluster.image));
    let mut set = |name, value: Value| {
        let empty = match &value {
            Value::Null => true,
            Value::Array(all) => all.is_empty(),
            Value::Object(all) => all.is_empty(),
            _ => false,
        };
        if !empty {
            parts.insert(name, value);
        }
    };
    set(
        "interface",
        unless_default(&cluster.interface, &Interface::default()),
    );
    // Objects store this field, so its hash must not follow the API's default.
    set("reads", unless_default(&cluster.reads, &Reads::Leased));
    set(
        "clientTls",
        unless_default(&cluster.client_tls, &Client::default()),
    );
    set(
        "spreadHosts",
        unless_default(&cluster.spread.hosts, &Spread::default().hosts),
    );
    set(
        "spreadZones",
        unless_default(&cluster.spread.zones, &Spread::default().zones),
    );
    set(
        "neverPromoted",
        unless_default(&cluster.never_promoted, &false),
    );
    set("siteSecret", json!(site_secret(cluster)));
    set("pullPolicy", json!(cluster.image_pull_policy));
    set("pullSecrets", json!(cluster.image_pull_secrets));
    set(
        "requests",
        normalized_quantities(cluster.resources.requests.as_ref()),
    );
    set(
        "limits",
        normalized_quantities(cluster.resources.limits.as_ref()),
    );
    set("nodeSelector", json!(cluster.node_selector));
    set("tolerations", json!(cluster.tolerations));
    set("priorityClass", json!(cluster.priority_class_name));
    set("labels", json!(cluster.pod_labels));
    set("annotations", json!(cluster.pod_annotations));
    let scheduling = &cluster.scheduling;
    let certificates = &cluster.certificates;
    set("affinity", json!(scheduling.affinity));
    set("spreadConstraints", json!(scheduling.spread_constraints));
    set("podTemplate", cluster.pod_template.hashed());
    set("serverSecret", json!(certificates.server_secret));
    set("clientCaSecret", json!(certificates.client_ca_secret));
    format!("{LAYOUT_VERSION}-{}", hash(&parts))
}

fn unless_default<T: PartialEq + serde::Serialize>(value: &T, default: &T) -> Value {
    if value == default {
        Value::Null
    } else {
        json!(value)
    }
}

/// Normalizes quantities to numbers, so that `1Gi` and `1024Mi` hash the same.
fn normalized_quantities(map: Option<&BTreeMap<String, Quantity>>) -> Value {
    let amount = |quantity: &Quantity| match thousandths(quantity) {
        Some(number) => number.to_string(),
        None => quantity.0.clone(),
    };
    let each = map.into_iter().flatten();
    json!(
        each.map(|(name, quantity)| (name, amount(quantity)))
            .collect::<BTreeMap<_, _>>()
    )
}

fn hash(parts: &BTreeMap<&str, Value>) -> String {
    let text = serde_json::to_vec(parts).expect("strings and numbers always serialize");
    hex::encode(&Sha256::digest(text)[..HASH_BYTES])
}
