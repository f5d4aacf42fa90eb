//! Checks the generated CRDs, and that the checked-in files match them.

use std::path::PathBuf;

use serde_json::Value;

/// Client-side `kubectl apply` stores the whole object in an annotation of at most this size.
const APPLY_BYTES_MAX: usize = 256 * 1024;

fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn walk(value: &Value, visit: &mut impl FnMut(&serde_json::Map<String, Value>)) {
    match value {
        Value::Object(map) => {
            visit(map);
            map.values().for_each(|value| walk(value, visit));
        }
        Value::Array(items) => items.iter().for_each(|value| walk(value, visit)),
        _ => {}
    }
}

#[test]
fn manifests_and_api_reference_are_up_to_date() {
    for (path, generated) in standby_api::crds::generated_files() {
        let checked_in = std::fs::read_to_string(repository().join(&path)).unwrap_or_default();
        assert!(
            checked_in == generated,
            "{path} is stale: run `cargo xtask crds`"
        );
    }
}

#[test]
fn manifest_directories_have_no_extra_files() {
    let known: Vec<String> = standby_api::crds::crds()
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    let directories = standby_api::crds::FOLDERS.map(|directory| repository().join(directory));
    for entry in directories
        .iter()
        .flat_map(|directory| std::fs::read_dir(directory).unwrap())
    {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        assert!(
            known.contains(&name),
            "{} matches no CRD: remove it",
            path.display()
        );
    }
}

#[test]
fn schemas_avoid_keywords_the_api_server_warns_about() {
    for definition in standby_api::crds::definitions() {
        walk(&definition, &mut |map| {
            let format = map.get("format").and_then(Value::as_str);
            let known = [None, Some("int32"), Some("int64"), Some("date-time")];
            assert!(known.contains(&format), "format {format:?} in {map:?}");
            assert!(
                !map.contains_key("uniqueItems"),
                "structural schemas forbid uniqueItems: {map:?}"
            );
            assert!(
                map.get("nullable").and_then(Value::as_bool).is_none(),
                "{map:?}"
            );
        });
    }
}

#[test]
fn manifests_fit_a_client_side_apply() {
    for definition in standby_api::crds::definitions() {
        // kubectl stores compact JSON in its annotation.
        let name = &definition["metadata"]["name"];
        let bytes = definition.to_string().len();
        assert!(bytes < APPLY_BYTES_MAX / 2, "{name} has {bytes} bytes");
    }
}

#[test]
fn every_spec_string_and_list_is_bounded() {
    for definition in standby_api::crds::definitions() {
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        // The status is skipped: only the operator writes it, and conditions are an upstream type.
        walk(
            &schema["properties"]["spec"],
            &mut |map| match map.get("type").and_then(Value::as_str) {
                Some("string") => assert!(
                    map.contains_key("maxLength") || map.contains_key("enum") || map.len() == 1,
                    "{map:?}"
                ),
                Some("array") => assert!(map.contains_key("maxItems"), "{map:?}"),
                _ => {}
            },
        );
    }
}

/// kube gives an optional enum its type's description, unless the field has `#[schemars(with)]`.
#[test]
fn every_enum_explains_its_values_and_its_default() {
    for definition in standby_api::crds::definitions() {
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let is_cluster = definition["spec"]["names"]["kind"] == "StandbyCluster";
        for section in ["spec", "status"] {
            walk(&schema["properties"][section], &mut |map| {
                // The fields of upstream types have no description.
                let (Some(Value::Array(values)), Some(Value::String(text))) =
                    (map.get("enum"), map.get("description"))
                else {
                    return;
                };
                for value in values.iter().filter_map(Value::as_str) {
                    assert!(text.contains(&format!("{value}: ")), "{value} in {text:?}");
                }
                if is_cluster && section == "spec" {
                    assert_eq!(text.matches("Defaults to ").count(), 1, "{text:?}");
                }
            });
        }
    }
}

#[test]
fn the_list_of_clusters_has_a_column_for_backups() {
    let crd = &standby_api::crds::definitions()[0];
    let columns = crd["spec"]["versions"][0]["additionalPrinterColumns"].as_array();
    let mut columns = columns.expect("printer columns").iter();
    let column = columns.find(|column| column["name"] == "Backed-Up");
    let kind = standby_api::backup::CONDITION_BACKED_UP;
    let path = format!(".status.conditions[?(@.type==\"{kind}\")].status");
    assert_eq!(column.expect("the column")["jsonPath"], path);
}
