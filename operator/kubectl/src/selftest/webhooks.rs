//! Finds the admission webhooks that a failover must wait for.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde_json::Value;
use standby_api::names;

use super::report::{Finding, Step};
use super::scratch::{Scratch, text};
use crate::client::{ApiCall, items};
use crate::error::Error;

type Labels = BTreeMap<String, String>;

/// What a failover updates in the cluster's namespace, by API group and resource.
const OF_CLUSTER: [(&str, &str); 2] = [
    (names::GROUP, "standbyviews"),
    ("discovery.k8s.io", "endpointslices"),
];
/// What the operator must keep updating in its own namespace.
const LEASES: (&str, &str) = ("coordination.k8s.io", "leases");

pub(super) async fn check(scratch: &Scratch<'_>) -> Step {
    let of_namespace = namespace_labels(scratch, &scratch.namespace).await;
    let of_operator = match scratch
        .client
        .operators(jiff::Timestamp::now())
        .await
        .as_deref()
    {
        Some([only]) => namespace_labels(scratch, &only.namespace).await,
        _ => None,
    };
    let of_objects = [
        (names::LABEL_CLUSTER, scratch.name.as_str()),
        ("app.kubernetes.io/name", names::APP_NAME),
        ("app.kubernetes.io/managed-by", names::MANAGED_BY),
    ];
    let of_objects =
        Labels::from(of_objects.map(|(key, value)| (key.to_owned(), value.to_owned())));
    // A webhook whose failures are ignored counts too, because its timeout is longer than the operator's.
    let can_block = |webhook: &&Value| {
        let selects_in = |namespace: &Option<Labels>, objects: &Labels| {
            namespace
                .iter()
                .all(|labels| selects(&webhook["namespaceSelector"], labels))
                && selects(&webhook["objectSelector"], objects)
        };
        OF_CLUSTER.iter().any(|kind| intercepts(webhook, *kind))
            && selects_in(&of_namespace, &of_objects)
            || intercepts(webhook, LEASES) && selects_in(&of_operator, &Labels::new())
    };
    let mut blocking = Vec::new();
    for resource in [
        "mutatingwebhookconfigurations",
        "validatingwebhookconfigurations",
    ] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{resource}");
        let listed = scratch
            .client
            .raw(ApiCall::new("list", resource, None), &path)
            .await;
        let listed: Value = listed.map_err(|error| match error {
            Error::Forbidden { .. } => Finding::skipped(format!("not allowed to list {resource}")),
            other => Finding::skipped(other.to_string()),
        })?;
        let webhooks = items(&listed["items"])
            .iter()
            .flat_map(|configuration| items(&configuration["webhooks"]));
        blocking.extend(
            webhooks
                .filter(can_block)
                .map(|webhook| text(&webhook["name"]).to_owned()),
        );
    }
    if blocking.is_empty() {
        return Ok(Finding::passed("no admission webhook can block a failover"));
    }
    Ok(Finding::warning(
        format!(
            "a failover is blocked while one of these webhooks is down: {}",
            blocking.join(", ")
        ),
        "exempt StandbyViews, EndpointSlices and Leases from them, or the operator's and the clusters' namespaces",
    ))
}

/// `None` if they cannot be read. Every selector then counts as matching.
async fn namespace_labels(scratch: &Scratch<'_>, name: &str) -> Option<Labels> {
    let path = format!("/api/v1/namespaces/{name}");
    let mut found: Value = scratch
        .client
        .raw(ApiCall::new("get", "namespaces", None), &path)
        .await
        .ok()?;
    serde_json::from_value(found["metadata"]["labels"].take()).ok()
}

fn selects(selector: &Value, labels: &Labels) -> bool {
    let selector: LabelSelector = serde_json::from_value(selector.clone()).unwrap_or_default();
    Selector::try_from(selector)
        .ok()
        .is_none_or(|selector| selector.matches(labels))
}

fn intercepts(webhook: &Value, (group, resource): (&str, &str)) -> bool {
    let has = |list: &Value, wanted: &str| {
        items(list)
            .iter()
            .any(|entry| [wanted, "*", "*/*"].contains(&text(entry)))
    };
    items(&webhook["rules"]).iter().any(|rule| {
        has(&rule["operations"], "UPDATE")
            && has(&rule["apiGroups"], group)
            && has(&rule["resources"], resource)
            && rule["scope"] != "Cluster"
    })
}
