//! Removes possible secrets from objects and text. Errs toward redacting, because reports are
//! shared with third parties.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex_lite::Regex;
use serde_json::{Map, Value};
use standby_core::texts::REQUEST_LOG_TARGET;

/// The replacement for a redacted value.
pub const REDACTED: &str = "(redacted)";

/// Domain suffixes of the annotations whose values are kept.
const DOMAINS: [&str; 3] = ["standby.dev", "kubernetes.io", "k8s.io"];
/// An annotation that contains an unredacted copy of the whole object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Prefix of the environment variables whose values are kept.
const KEPT_ENV_PREFIX: &str = "STANDBY_";
/// Substrings that mark a field or flag name as secret.
const SECRET_WORDS: [&str; 8] = [
    "password",
    "passwd",
    "passphrase",
    "token",
    "credential",
    "privatekey",
    "secretkey",
    "apikey",
];

static PRIVATE_KEY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)")
});
static BEARER: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i)\b(bearer|basic)\s+[a-z0-9._~+/=-]{8,}"));
static WEB_TOKEN: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"\beyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*"));
static USER_INFO: LazyLock<Regex> = LazyLock::new(|| pattern(r"://[^/\s:@]+:[^/\s@]+@"));
static ASSIGNED: LazyLock<Regex> = LazyLock::new(|| {
    let words = r"[a-z0-9_.-]*(?:password|passwd|passphrase|token|credential|private_?key|secret_?key|api_?key)[a-z0-9_-]*";
    pattern(&format!(r#"(?i)\b({words}"?\s*[=:]\s*"?)[^\s",}}]+"#))
});

/// An etcd key in a line of the request log, as JSON or text. Its closing quote may be cut off.
static KEY: LazyLock<Regex> =
    LazyLock::new(|| pattern(r#"\b((?:key|range_end)"?[=:]")(?:[^"\\]|\\.)*"#));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// Redacts an object. Returns `None` if the whole object is sensitive.
#[must_use]
pub fn object(mut object: Value) -> Option<Value> {
    if matches!(
        object.get("kind").and_then(Value::as_str),
        Some("Secret" | "ConfigMap" | "SecretList" | "ConfigMapList")
    ) {
        return None;
    }
    walk(&mut object);
    Some(object)
}

/// Redacts text, such as a log.
#[must_use]
pub fn text(text: &str) -> String {
    let text: String = text.split_inclusive('\n').map(without_keys).collect();
    let text = PRIVATE_KEY.replace_all(&text, REDACTED);
    let text = WEB_TOKEN.replace_all(&text, REDACTED);
    let text = BEARER.replace_all(&text, format!("$1 {REDACTED}"));
    let text = USER_INFO.replace_all(&text, format!("://{REDACTED}@"));
    ASSIGNED
        .replace_all(&text, format!("${{1}}{REDACTED}"))
        .into_owned()
}

fn without_keys(line: &str) -> Cow<'_, str> {
    // In JSON, the marker comes after the key, so a line that was cut off may have lost it.
    let is_cut_off = line.starts_with("{\"") && !line.trim_end().ends_with('}');
    if !line.contains(REQUEST_LOG_TARGET) && !is_cut_off {
        return line.into();
    }
    KEY.replace_all(line, format!("${{1}}{REDACTED}"))
}

fn walk(value: &mut Value) {
    match value {
        Value::Object(fields) => redact_fields(fields),
        Value::Array(items) => items.iter_mut().for_each(walk),
        Value::String(string) => *string = text(string),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn redact_fields(fields: &mut Map<String, Value>) {
    fields.remove("managedFields");
    for (name, value) in fields.iter_mut() {
        match (name.as_str(), &mut *value) {
            ("annotations", Value::Object(annotations)) => self::annotations(annotations),
            ("env", Value::Array(variables)) => variables.iter_mut().for_each(variable),
            ("args" | "command", Value::Array(words)) => arguments(words),
            (name, Value::String(_)) if is_secret_name(name) => *value = REDACTED.into(),
            (_, value) => walk(value),
        }
    }
}

fn annotations(annotations: &mut Map<String, Value>) {
    annotations.remove(LAST_APPLIED);
    for (name, value) in annotations.iter_mut() {
        let domain = name.split_once('/').map_or("", |(domain, _)| domain);
        let known = DOMAINS.iter().any(|known| {
            domain
                .strip_suffix(known)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        });
        if known {
            walk(value);
        } else {
            *value = REDACTED.into();
        }
    }
}

fn variable(variable: &mut Value) {
    let name = variable.get("name").and_then(Value::as_str);
    let kept = name.is_some_and(|name| name.starts_with(KEPT_ENV_PREFIX) && !is_secret_name(name));
    if let Some(value) = variable.get_mut("value") {
        if kept {
            walk(value);
        } else {
            *value = REDACTED.into();
        }
    }
}

/// Redacts container arguments in both forms, `--password=x` and `--password x`.
fn arguments(words: &mut [Value]) {
    let mut is_secret_value = false;
    for word in words {
        let Value::String(string) = word else {
            continue;
        };
        let flag = string.starts_with('-');
        match string.split_once('=') {
            _ if is_secret_value && !flag => REDACTED.clone_into(string),
            Some((name, _)) if flag && is_secret_name(name) => {
                *string = format!("{name}={REDACTED}");
            }
            _ => *string = text(string),
        }
        is_secret_value = flag && !string.contains('=') && is_secret_name(string);
    }
}

fn is_secret_name(name: &str) -> bool {
    let plain: String = name
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|c| c.to_ascii_lowercase())
        .collect();
    SECRET_WORDS.iter().any(|word| plain.contains(word))
}

#[cfg(test)]
mod tests;
