//! Checks the condition reasons, states, faults and Events in the manual against the code.

mod field_manager;
mod laptop;
mod runbook;
mod salvage;

use std::collections::BTreeSet;

use serde_json::Value;
use standby_api::reasons::{
    BackupReason, ConditionReason, EventReason, Fault, GroupReason, RelayReason, SiteReason,
};
use standby_api::{backup, crds, names, site};

use crate::support::manual_sections;

/// The headings of the sections that document the status, on any page under `docs/`.
const STATUS_HEADINGS: [&str; 3] = ["Status", "Conditions", "Events"];

/// Words in those sections that Kubernetes defines.
const CONDITION_STATUSES: [&str; 3] = ["True", "False", "Unknown"];

/// The `CamelCase` words in backticks, such as `FailoverBlocked`.
fn reasons(text: &str) -> BTreeSet<&str> {
    let is_camel_case = |word: &&str| {
        word.starts_with(|c: char| c.is_ascii_uppercase())
            && word.chars().all(|c| c.is_ascii_alphanumeric())
            && word.chars().any(|c| c.is_ascii_lowercase())
    };
    text.split('`')
        .skip(1)
        .step_by(2)
        .filter(is_camel_case)
        .collect()
}

const CONDITION_TYPES: [&str; 17] = [
    names::CONDITION_READY,
    names::CONDITION_AVAILABLE,
    names::CONDITION_SAFE,
    names::CONDITION_RECONCILING,
    names::CONDITION_STALLED,
    names::CONDITION_GROUPS_IN_SYNC,
    names::CONDITION_RELAY_READY,
    names::CONDITION_IMPORTING,
    names::CONDITION_STORAGE_WARNING,
    names::CONDITION_SERVICE_REFUSED,
    names::CONDITION_SLOW_NODES,
    names::CONDITION_DATA_DAMAGED,
    backup::CONDITION_BACKED_UP,
    backup::CONDITION_RESTORED,
    backup::CONDITION_EARLIER_ARCHIVE,
    site::CONDITION_REPLICATING,
    site::CONDITION_SITES_CONNECTED,
];

/// Whether `word` is the string of a variant of a reason enum.
fn is_reason(word: &str) -> bool {
    word.parse::<ConditionReason>().is_ok()
        || word.parse::<EventReason>().is_ok()
        || word.parse::<Fault>().is_ok()
        || word.parse::<GroupReason>().is_ok()
        || word.parse::<SiteReason>().is_ok()
        || word.parse::<BackupReason>().is_ok()
        || word.parse::<RelayReason>().is_ok()
}

/// Whether `word` is a kind, or a value of an enum field, in this part of a CRD.
fn is_in_schema(word: &str, schema: &Value) -> bool {
    match schema {
        Value::Array(items) => items.iter().any(|item| is_in_schema(word, item)),
        Value::Object(fields) => {
            let mut values = schema["enum"].as_array().into_iter().flatten();
            schema["kind"] == word
                || values.any(|value| value == word)
                || fields.values().any(|field| is_in_schema(word, field))
        }
        _ => false,
    }
}

#[test]
fn every_documented_reason_exists_in_the_code() {
    let text = manual_sections(&STATUS_HEADINGS);
    let documented = reasons(&text);
    assert!(
        documented.len() > 30,
        "the sections {STATUS_HEADINGS:?} were not found under docs/"
    );
    let schemas = Value::from(crds::definitions());
    let unknown: Vec<_> = documented
        .iter()
        .filter(|word| !CONDITION_STATUSES.contains(word) && !CONDITION_TYPES.contains(word))
        .filter(|word| !is_reason(word) && !is_in_schema(word, &schemas))
        .collect();
    assert!(unknown.is_empty(), "documented but unknown: {unknown:?}");
}

#[test]
fn every_event_reason_is_documented() {
    let text = manual_sections(&["Events"]);
    let documented = reasons(&text);
    let missing: Vec<_> = EventReason::ALL
        .into_iter()
        .map(EventReason::as_str)
        .filter(|reason| !documented.contains(reason))
        .collect();
    assert!(
        missing.is_empty(),
        "no \"Events\" section under docs/ lists {missing:?}"
    );
}

#[test]
fn the_schema_has_space_for_every_condition() {
    let schema = &crds::definitions()[0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let max = &schema["properties"]["status"]["properties"]["conditions"]["maxItems"];
    assert!(max.as_u64().unwrap() >= CONDITION_TYPES.len() as u64);
}

/// The sample replaces a file of the image, which a floating tag may stop reading.
#[test]
fn the_plone_sample_pins_a_patch_release() {
    let sample = include_str!("../../../docs/samples/plone/zope.yaml");
    let (_, rest) = sample.split_once("image: plone/plone-backend:").unwrap();
    let tag = rest.lines().next().unwrap();
    let numbers: Result<Vec<u32>, _> = tag.split('.').map(str::parse).collect();
    assert_eq!(numbers.map(|numbers| numbers.len()), Ok(3), "{tag}");
}
