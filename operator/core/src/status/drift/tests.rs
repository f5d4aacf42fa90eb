use std::collections::BTreeSet;

use serde_json::Value;

use super::FIELDS;

/// The fields of `schema`, each replaced by its own fields if `listed` has any of those.
fn fields(prefix: &str, schema: &Value, listed: &BTreeSet<String>) -> Vec<String> {
    let properties = schema["properties"].as_object().expect("an object");
    let expand = |(name, schema): (&String, &Value)| {
        let parent = format!("{prefix}{name}.");
        if listed.iter().any(|field| field.starts_with(&parent)) {
            fields(&parent, schema, listed)
        } else {
            vec![format!("{prefix}{name}")]
        }
    };
    properties.iter().flat_map(expand).collect()
}

#[test]
fn every_field_of_the_spec_has_its_evidence() {
    let names = FIELDS.iter().flat_map(|(_, names)| names.split(' '));
    let listed: BTreeSet<String> = names.map(str::to_owned).collect();
    let crd = &standby_api::crds::definitions()[0];
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    assert_eq!(listed, BTreeSet::from_iter(fields("", spec, &listed)));
}
