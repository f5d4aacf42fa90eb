//! Parses the Kubernetes types that the CRD embeds without a schema. The API server neither checks
//! nor prunes them, so a typo would otherwise be ignored.

use k8s_openapi::api::core::v1::PodSpec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::invalid::Invalid;

/// Parses `given`, the value of `field`. Appends an error if it is malformed, and one for each
/// unknown field in it.
pub(super) fn parse<T: DeserializeOwned + Serialize>(
    field: &str,
    given: &Value,
    errors: &mut Vec<Invalid>,
) -> Option<T> {
    match T::deserialize(given) {
        Ok(parsed) => {
            report_unknown(field, given, &json!(parsed), errors);
            Some(parsed)
        }
        Err(error) => {
            errors.push(Invalid::field(field, format!("is malformed: {error}")));
            None
        }
    }
}

/// Like [`parse`], for a pod spec. A malformed one yields an empty spec.
pub(super) fn parse_pod_spec(field: &str, given: &Value, errors: &mut Vec<Invalid>) -> PodSpec {
    // Serde's errors have no path, so find the malformed field first.
    for (name, value) in members(given) {
        if let Err(error) = serde_json::from_value::<PodSpec>(json!({ name: value })) {
            let problem = format!("is malformed: {error}");
            errors.push(Invalid::field(format!("{field}.{name}"), problem));
            return PodSpec::default();
        }
    }
    parse(field, given, errors).unwrap_or_default()
}

/// A field is unknown if parsing dropped it.
fn report_unknown(path: &str, given: &Value, parsed: &Value, errors: &mut Vec<Invalid>) {
    for (name, value) in members(given) {
        let path = format!("{path}.{name}");
        match parsed.get(name) {
            Some(parsed) => report_unknown(&path, value, parsed, errors),
            None => errors.push(Invalid::field(path, "is not a known field")),
        }
    }
    for (at, value) in given.as_array().into_iter().flatten().enumerate() {
        report_unknown(&format!("{path}[{at}]"), value, &parsed[at], errors);
    }
}

/// The fields of an object that are set.
pub(super) fn members(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = object.as_object().into_iter().flatten();
    all.filter(|(_, value)| !value.is_null())
        .map(|(name, value)| (name.as_str(), value))
}
