use serde_json::json;

use super::*;

#[test]
fn a_secret_is_dropped_entirely() {
    assert_eq!(
        object(json!({"kind": "Secret", "data": {"a": "eA=="}})),
        None
    );
}

#[test]
fn only_known_annotations_keep_their_values() {
    let redacted = object(json!({"metadata": {
        "managedFields": [1],
        "annotations": {
            "standby.dev/fence": "db-3",
            "volume.kubernetes.io/selected-node": "host-1",
            "notkubernetes.io/x": "y",
            "team": "hunter2",
            "kubectl.kubernetes.io/last-applied-configuration": "{}",
        },
    }}));
    let annotations = json!({
        "standby.dev/fence": "db-3",
        "volume.kubernetes.io/selected-node": "host-1",
        "notkubernetes.io/x": REDACTED,
        "team": REDACTED,
    });
    assert_eq!(
        redacted,
        Some(json!({"metadata": {"annotations": annotations}}))
    );
}

#[test]
fn env_values_are_redacted_except_standby_settings() {
    let redacted = object(json!({"env": [
        {"name": "STANDBY_NAME", "value": "db-1"},
        {"name": "STANDBY_API_TOKEN", "value": "hunter2"},
        {"name": "OTHER", "value": "hunter2"},
        {"name": "REF", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
    ]}));
    let expected = json!({"env": [
        {"name": "STANDBY_NAME", "value": "db-1"},
        {"name": "STANDBY_API_TOKEN", "value": REDACTED},
        {"name": "OTHER", "value": REDACTED},
        {"name": "REF", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
    ]});
    assert_eq!(redacted, Some(expected));
}

#[test]
fn secret_flags_are_redacted() {
    let redacted = object(json!({"args": ["--token=x1", "--password", "x2", "--tls-dir", "/etc"]}));
    let expected = json!({"args": [
        format!("--token={REDACTED}"), "--password", REDACTED, "--tls-dir", "/etc",
    ]});
    assert_eq!(redacted, Some(expected));
}

#[test]
fn secret_fields_are_redacted_but_secret_names_are_kept() {
    let redacted = object(json!({"apiToken": "x", "secretName": "db-1-tls", "n": {"password": 1}}));
    let expected = json!({"apiToken": REDACTED, "secretName": "db-1-tls", "n": {"password": 1}});
    assert_eq!(redacted, Some(expected));
}

#[test]
fn keys_tokens_and_passwords_are_redacted_in_text() {
    let log = "a\n-----BEGIN EC PRIVATE KEY-----\nMHc\n-----END EC PRIVATE KEY-----\nb \
                   Authorization: Bearer abcdefghijkl c https://me:pw@host/x \
                   eyJhbGciOiJSUzI1.eyJpc3MiOiJr.c2ln d password=hunter2, {\"token\":\"hunter2\"}";
    let redacted = text(log);
    for secret in ["MHc", "abcdefghijkl", "pw@", "eyJ", "hunter2"] {
        assert!(
            !redacted.contains(secret),
            "{secret} is still in {redacted}"
        );
    }
    for kept in ["a\n", "b Authorization", "host/x", " d password="] {
        assert!(redacted.contains(kept), "{kept} is missing from {redacted}");
    }
}

#[test]
fn a_truncated_private_key_is_redacted() {
    assert_eq!(
        text("x -----BEGIN PRIVATE KEY-----\nMHc"),
        format!("x {REDACTED}")
    );
}

#[test]
fn ordinary_log_lines_are_unchanged() {
    let line = r#"{"level":"info","epoch":7,"why":"the container terminated (exit code 1)"}"#;
    assert_eq!(text(line), line);
}

#[test]
fn keys_are_removed_from_the_request_log() {
    let line = |key, target| json!({"key": key, "range_end": key, "count": 2, "target": target});
    let hidden = line(REDACTED, REQUEST_LOG_TARGET);
    let other = line("kept", "other");
    for key in ["/users/ada", r#"a","b\\"#, "key=\"token=1"] {
        let log = format!("{}\n{other}\n", line(key, REQUEST_LOG_TARGET));
        assert_eq!(text(&log), format!("{hidden}\n{other}\n"));
    }
    assert_eq!(
        text(r#"INFO standby::requests: key="a\"b" count=2 range_end="cut o"#),
        r#"INFO standby::requests: key="(redacted)" count=2 range_end="(redacted)"#
    );
    assert_eq!(
        text(r#"{"count":2,"key":"/users/a"#),
        r#"{"count":2,"key":"(redacted)"#
    );
}
