//! The hash that tells whether a pod is outdated.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use standby_api::{Client, Interface, Reads, Spread};

use super::volumes::site_secret;
use crate::spec::pod_settings::{PodSettings, is_empty};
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
/// raised.
#[must_use]
pub fn built_from(cluster: &ValidatedCluster) -> String {
    // The pattern names every field, so that a new one cannot be forgotten.
    let PodSettings {
        image,
        image_pull_policy,
        image_pull_secrets,
        resources,
        placement,
        metadata,
        reads,
        tls,
        scheduling,
        template,
        interface_options,
        // The architecture follows from the image, and the others enter in their validated form.
        architecture: _,
        pinned_image: _,
        named_resources: _,
        pod_template: _,
        etcd: _,
        zeo: _,
    } = &cluster.pod;
    let (spread, default) = (&placement.spread, Spread::default());
    let server_secret = tls.server_secret.as_ref().map(|secret| &secret.name);
    let optional = [
        (
            "interface",
            unless(&cluster.interface, &Interface::default()),
        ),
        ("neverPromoted", unless(&cluster.never_promoted, &false)),
        ("siteSecret", json!(site_secret(cluster))),
        // Objects store this field, so its hash must not follow the API's default.
        ("reads", unless(reads, &Reads::Leased)),
        ("clientTls", unless(&tls.client, &Client::default())),
        ("spreadHosts", unless(&spread.hosts, &default.hosts)),
        ("spreadZones", unless(&spread.zones, &default.zones)),
        ("pullPolicy", json!(image_pull_policy)),
        ("pullSecrets", json!(image_pull_secrets)),
        ("requests", normalized_quantities(&resources.requests)),
        ("limits", normalized_quantities(&resources.limits)),
        ("nodeSelector", json!(placement.node_selector)),
        ("tolerations", json!(placement.tolerations)),
        ("priorityClass", json!(placement.priority_class_name)),
        ("labels", json!(metadata.labels)),
        ("annotations", json!(metadata.annotations)),
        ("affinity", json!(scheduling.affinity)),
        ("spreadConstraints", json!(scheduling.spread_constraints)),
        ("podTemplate", template.hashed()),
        ("serverSecret", json!(server_secret)),
        ("clientCaSecret", json!(tls.client_ca_secret)),
    ];
    let mut parts = interface_options.hashed.clone();
    parts.insert("image", json!(image));
    parts.extend(optional.into_iter().filter(|(_, value)| !is_empty(value)));
    format!("{LAYOUT_VERSION}-{}", short_hash(&parts))
}

fn unless<T: PartialEq + serde::Serialize>(value: &T, default: &T) -> Value {
    if value == default {
        Value::Null
    } else {
        json!(value)
    }
}

/// Normalizes quantities to numbers, so that `1Gi` and `1024Mi` hash the same.
fn normalized_quantities(map: &BTreeMap<String, Quantity>) -> Value {
    let amount = |quantity: &Quantity| match thousandths(quantity) {
        Some(number) => number.to_string(),
        None => quantity.0.clone(),
    };
    let each = map.iter().map(|(name, quantity)| (name, amount(quantity)));
    json!(each.collect::<BTreeMap<_, _>>())
}

/// The beginning of the SHA-256 of `parts` as JSON, in hexadecimal.
pub(crate) fn short_hash(parts: &impl serde::Serialize) -> String {
    let text = serde_json::to_vec(parts).expect("strings and numbers always serialize");
    hex::encode(&Sha256::digest(text)[..HASH_BYTES])
}
