//! Checks the condition reasons, states, faults and Events in the manual against the code.

use std::collections::BTreeSet;
use std::path::Path;

use standby_api::v1alpha1::reasons::EventReason;

use crate::support::{manual_sections, read_files};

/// The headings of the sections that document the status, on any page under `docs/`.
const STATUS_HEADINGS: [&str; 3] = ["Status", "Conditions", "Events"];

/// Words in those sections that Kubernetes defines.
const CONDITION_STATUSES: [&str; 3] = ["True", "False", "Unknown"];

/// The `CamelCase` words in backticks, such as `FailoverBlocked`.
fn reasons(text: &str) -> BTreeSet<&str> {
    let is_reason = |word: &&str| {
        word.starts_with(|c: char| c.is_ascii_uppercase())
            && word.chars().all(|c| c.is_ascii_alphanumeric())
            && word.chars().any(|c| c.is_ascii_lowercase())
    };
    text.split('`')
        .skip(1)
        .step_by(2)
        .filter(is_reason)
        .collect()
}

/// Every word in the sources of the operator, its core and its API.
fn source_words() -> BTreeSet<String> {
    let sources: Vec<String> = ["src", "../src", "../api/src"]
        .into_iter()
        .flat_map(|directory| read_files(Path::new(directory), "rs"))
        .collect();
    sources
        .iter()
        .flat_map(|source| source.split(|c: char| !c.is_ascii_alphanumeric()))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_documented_reason_exists_in_the_code() {
    let text = manual_sections(&STATUS_HEADINGS);
    let documented = reasons(&text);
    assert!(
        documented.len() > 30,
        "the sections {STATUS_HEADINGS:?} were not found under docs/"
    );
    let known = source_words();
    let unknown: Vec<_> = documented
        .iter()
        .filter(|word| !CONDITION_STATUSES.contains(word) && !known.contains(**word))
        .collect();
    assert!(unknown.is_empty(), "documented but unknown: {unknown:?}");
}

#[test]
fn every_event_reason_is_documented() {
    let text = manual_sections(&["Events"]);
    let documented = reasons(&text);
    let missing: Vec<_> = EventReason::ALL
        .iter()
        .map(|reason| reason.as_str())
        .filter(|reason| !documented.contains(reason))
        .collect();
    assert!(
        missing.is_empty(),
        "no \"Events\" section under docs/ lists {missing:?}"
    );
}
