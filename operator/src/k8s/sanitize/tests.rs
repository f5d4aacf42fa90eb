use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::{Value, json};

use super::*;

/// Passes `text` through in pieces of `piece_bytes`.
fn sanitized(text: &str, piece_bytes: usize) -> String {
    let mut splitter = Splitter::default();
    let pieces = text.as_bytes().chunks(piece_bytes);
    String::from_utf8(pieces.flat_map(|piece| splitter.push(piece)).collect()).unwrap()
}

/// The object as it arrives alone, in a list and in a watch, which must all agree.
fn in_every_response(object: &str) -> Value {
    let alone: Value = serde_json::from_str(&sanitized(object, 4_096)).unwrap();
    let list =
        format!(r#"{{"items":[{{"a":1}},{object},{{"b":2}}],"metadata":{{"continue":"x"}}}}"#);
    let list: Value = serde_json::from_str(&sanitized(&list, 7)).unwrap();
    assert_eq!(
        list,
        json!({"items": [{"a": 1}, alone, {"b": 2}], "metadata": {"continue": "x"}})
    );
    let events = format!("{{\"type\":\"ADDED\",\"object\":{object}}}\n").repeat(2);
    let events = sanitized(&events, 1_000);
    let events: Vec<Value> = events
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(events, vec![json!({"type": "ADDED", "object": alone}); 2]);
    alone
}

fn omitted(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION_OMITTED].as_str()
}

#[test]
fn ordinary_responses_pass_unchanged() {
    let object = r#"{"metadata":{"name":"a\"}]\\","creationTimestamp":"2026-01-01T00:00:00Z"},
        "ports":[{"items":[{}]}],"spec":{"object":{"value":"9999-12-31T23:59:59Z"}}}"#;
    let list = format!("{{\"items\" : [\n{object} , {object}], \"kind\": \"List\"}}\n");
    for text in [object, &list, r#"{"items":[]}"#, r#"{"items":null}"#] {
        for piece_bytes in [1, 3, 1_000] {
            assert_eq!(sanitized(text, piece_bytes), text);
        }
    }
}

#[test]
fn times_out_of_range_are_replaced() {
    for time in [
        "9999-12-31T23:59:59Z",
        "10000-01-01T09:59:59Z",
        "-0001-12-31T14:00:00Z",
    ] {
        let pod = json!({
            "metadata": {"name": "db-1", "managedFields": [{"time": time}]},
            "status": {"podIP": "127.0.0.1", "conditions": [
                {"type": "a", "status": "True", "lastTransitionTime": time}]},
        });
        assert!(serde_json::from_value::<Pod>(pod.clone()).is_err());
        let read = in_every_response(&pod.to_string());
        assert_eq!(omitted(&read), None);
        let read: Pod = serde_json::from_value(read).unwrap();
        assert_eq!(read.status.unwrap().pod_ip.unwrap(), "127.0.0.1");
    }
}

#[test]
fn only_the_field_that_is_too_deep_or_too_large_is_left_out() {
    let deep = format!("{}1{}", r#"{"a":"#.repeat(9_000), "}".repeat(9_000));
    let volumes = json!({"spec": {"volumes": vec![json!({}); 200_000]}}).to_string();
    let long = json!({"spec": {"hostname": "a".repeat(600_000)}}).to_string();
    for (template, problem) in [
        (deep, "is nested more than 64 levels deep"),
        (volumes, "brings the object to more than 32768 values"),
        (long, "brings the object to more than 512 KiB"),
    ] {
        let read = in_every_response(&format!(
            r#"{{"kind":"StandbyCluster","metadata":{{"name":"db","annotations":{{"a":"b"}},
            "managedFields":[{{"fieldsV1":{template}}}]}},
            "spec":{{"instances":3,"podTemplate":{template}}},"status":{{"epoch":7}}}}"#
        ));
        let annotations =
            json!({"a": "b", ANNOTATION_OMITTED: format!("spec.podTemplate {problem}")});
        let expected = json!({
            "kind": "StandbyCluster",
            "metadata": {"name": "db", "annotations": annotations},
            "spec": {"instances": 3},
            "status": {"epoch": 7},
        });
        assert_eq!(read, expected);
    }
}

#[test]
fn a_large_secret_keeps_its_data() {
    let secret = json!({"metadata": {"name": "bundle"}, "data": {"ca.crt": "A".repeat(1_300_000)}});
    let read = in_every_response(&secret.to_string());
    assert_eq!(read, secret);
    serde_json::from_value::<Secret>(read).unwrap();
}
