//! Parses the Kubernetes types that the CRD embeds without a schema. The API server neither checks
//! nor prunes them, so a typo would otherwise be ignored. Nor does it limit their size, and an empty
//! list entry of three bytes can take kilobytes once it is parsed.

use k8s_openapi::api::core::v1::PodSpec;
use serde::Deserialize as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::invalid::Invalid;

/// Maximum number of objects, lists and scalars in an embedded object.
const VALUES_MAX: usize = 2_048;
/// Maximum number of entries in each list of an embedded object.
const LIST_ENTRIES_MAX: usize = 256;
/// Maximum total length of the keys and strings in an embedded object.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Returns `given` if it is small enough to parse, and otherwise appends an error.
pub(super) fn within_limits<'a>(
    field: &str,
    given: &'a Value,
    errors: &mut Vec<Invalid>,
) -> Option<&'a Value> {
    if let Err(problem) = check_size(given) {
        errors.push(Invalid::field(field, problem));
        return None;
    }
    Some(given)
}

fn check_size(given: &Value) -> Result<(), String> {
    let mut pending = vec![given];
    let mut values = 0;
    let mut text_bytes = 0;
    while let Some(value) = pending.pop() {
        match value {
            Value::Array(entries) if entries.len() > LIST_ENTRIES_MAX => {
                let length = entries.len();
                return Err(format!(
                    "has a list of {length} entries; the limit is {LIST_ENTRIES_MAX}"
                ));
            }
            Value::Array(entries) => pending.extend(entries),
            Value::Object(fields) => {
                text_bytes += fields.keys().map(String::len).sum::<usize>();
                pending.extend(fields.values());
            }
            Value::String(text) => text_bytes += text.len(),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
        values += 1;
        if values > VALUES_MAX {
            return Err(format!("has more than {VALUES_MAX} values"));
        }
        if text_bytes > TEXT_BYTES_MAX {
            return Err(format!(
                "has more than {} KiB of text",
                TEXT_BYTES_MAX >> 10
            ));
        }
    }
    Ok(())
}

/// Parses `given`, the value of `field`. Appends an error if it is malformed, and one for each
/// unknown field in it.
pub(super) fn parse<T: DeserializeOwned + Serialize>(
    field: &str,
    given: &Value,
    errors: &mut Vec<Invalid>,
) -> Option<T> {
    match T::deserialize(within_limits(field, given, errors)?) {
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
        // `from_value` would compile a second parser for all of a pod.
        if let Err(error) = PodSpec::deserialize(&json!({ name: value })) {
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
