//! Reads a manifest as kubectl and the API server would.

use std::io::Read as _;
use std::path::Path;

use kube::{CustomResourceExt, Resource};
use serde_json::{Value, json};
use serde_saphyr::options::DuplicateKeyPolicy;
use standby_api::StandbyCluster;
use standby_core::input;

/// Reads the only `StandbyCluster` in a file, or in standard input if `path` is `-`.
pub(super) fn read(path: &Path) -> Result<StandbyCluster, String> {
    let contents = if path == Path::new("-") {
        let mut contents = Vec::new();
        let read = std::io::stdin().read_to_end(&mut contents);
        read.map(|_| contents)
    } else {
        std::fs::read(path)
    };
    let contents = contents.map_err(|error| error.to_string())?;
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        budget: None,
        // The lines around an error may belong to a Secret.
        with_snippet: false,
    };
    let documents: Vec<Value> =
        serde_saphyr::from_multiple_with_options(&input::text(&contents)?, options)
            .map_err(|error| error.to_string())?;
    let objects = documents.iter().flat_map(|document| {
        let list = document["items"].as_array();
        list.map_or(std::slice::from_ref(document), Vec::as_slice)
    });
    let kind = StandbyCluster::kind(&());
    let found: Vec<Value> = objects
        .filter(|object| object["kind"] == *kind)
        .cloned()
        .collect();
    let [mut object] = <[Value; 1]>::try_from(found)
        .map_err(|all| format!("must hold one {kind}, has {}", all.len()))?;
    let crd = json!(StandbyCluster::crd());
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let mut unknown = Vec::new();
    prune(&mut object["spec"], schema, "spec", &mut unknown);
    if !unknown.is_empty() {
        let fields = unknown.join(", ");
        return Err(format!("remove or correct these unknown fields: {fields}"));
    }
    for map in ["/metadata/labels", "/metadata/annotations"] {
        let entries = object.pointer_mut(map).and_then(Value::as_object_mut);
        // Unlike in the spec, the API server keeps such an entry, with an empty text.
        for (_, value) in entries.into_iter().flatten() {
            if value.is_null() {
                *value = "".into();
            }
        }
    }
    // A saved status may describe an earlier cluster of this name.
    object["status"] = Value::Null;
    serde_path_to_error::deserialize(object).map_err(|error| error.to_string())
}

/// Removes the fields without a value, and adds those that `schema` lacks to `unknown`.
fn prune(value: &mut Value, schema: &Value, path: &str, unknown: &mut Vec<String>) {
    match (value, schema["properties"].as_object()) {
        (Value::Object(fields), Some(known)) => {
            fields.retain(|_, value| !value.is_null());
            for (name, value) in fields {
                let path = format!("{path}.{name}");
                match known.get(name) {
                    Some(schema) => prune(value, schema, &path, unknown),
                    None if schema["x-kubernetes-preserve-unknown-fields"] == true => {}
                    None => unknown.push(path),
                }
            }
        }
        (Value::Object(entries), None) if schema["additionalProperties"].is_object() => {
            entries.retain(|_, value| !value.is_null());
        }
        (Value::Array(items), _) => {
            for (at, item) in items.iter_mut().enumerate() {
                prune(item, &schema["items"], &format!("{path}[{at}]"), unknown);
            }
        }
        _ => {}
    }
}
