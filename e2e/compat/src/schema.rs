//! CRD fields and Helm values, from their JSON schemas.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::Item;

/// Schema keywords whose value must not change.
const KEYWORDS: [&str; 4] = ["type", "format", "default", "x-kubernetes-list-type"];

pub fn crds(directory: &Path) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let spec = &read_yaml(&entry?.path())?["spec"];
        let names = &spec["names"];
        for version in elements(&spec["versions"]) {
            let name = format!("crd {} {}", plain(&names["kind"]), plain(&version["name"]));
            let aliases = elements(&names["shortNames"]).chain([&names["plural"]]);
            let columns = elements(&version["additionalPrinterColumns"]);
            items.push(
                Item::new(&name)
                    .with(format!("group {}", plain(&spec["group"])))
                    .with_all(aliases.map(|alias| format!("name {}", plain(alias))))
                    .with_all(
                        members(&version["subresources"])
                            .map(|(key, _)| format!("subresource {key}")),
                    )
                    .with_all(columns.map(|column| format!("column {}", plain(&column["name"])))),
            );
            fields(
                &format!("{name} "),
                &version["schema"]["openAPIV3Schema"],
                &mut items,
            );
        }
    }
    Ok(items)
}

/// The values of `chart` and their defaults, as items whose names start with `prefix`.
pub fn helm_values(prefix: &str, chart: &Path) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    let mut schema = read_yaml(&chart.join("values.schema.json"))?;
    // The fields of a cluster's `spec` are generated from the CRD, which is listed already.
    if let Some(spec_fields) = schema.pointer_mut("/properties/spec/properties") {
        *spec_fields = Value::Null;
    }
    fields(&format!("{prefix} value "), &schema, &mut items);
    defaults(
        &format!("{prefix} default "),
        &read_yaml(&chart.join("values.yaml"))?,
        &mut items,
    );
    Ok(items)
}

/// Adds one item for each field below `schema`.
fn fields(path: &str, schema: &Value, items: &mut Vec<Item>) {
    let properties = members(&schema["properties"]).map(|(name, field)| {
        let optional = !elements(&schema["required"]).any(|required| required == name);
        (format!("{path}.{name}"), field, optional)
    });
    let entries = [("items", "[]"), ("additionalProperties", ".*")]
        .into_iter()
        .filter(|(keyword, _)| schema[keyword].is_object())
        .map(|(keyword, suffix)| (format!("{path}{suffix}"), &schema[keyword], false));
    for (path, field, optional) in properties.chain(entries) {
        let keywords = KEYWORDS
            .iter()
            .filter_map(|keyword| Some(format!("{keyword} {}", plain(field.get(keyword)?))));
        items.push(
            Item::new(&path)
                .with_all(keywords)
                .with_all(elements(&field["enum"]).map(|value| format!("value {value}")))
                .with_all(optional.then_some("optional")),
        );
        fields(&path, field, items);
    }
}

/// Adds one item for each leaf of `values`.
fn defaults(path: &str, values: &Value, items: &mut Vec<Item>) {
    if members(values).next().is_none() {
        items.push(Item::new(path).with(values.to_string()));
    }
    for (name, value) in members(values) {
        defaults(&format!("{path}.{name}"), value, items);
    }
}

fn read_yaml(path: &Path) -> Result<Value> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    serde_yaml::from_str(&text).with_context(|| path.display().to_string())
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
